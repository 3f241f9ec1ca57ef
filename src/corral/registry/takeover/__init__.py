"""Lists what would not work if Corral's registry took over the topic of another one. It writes nothing."""

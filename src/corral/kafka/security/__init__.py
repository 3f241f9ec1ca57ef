"""Authentication and authorization of clients: ACLs, SCRAM credentials, delegation tokens, OAuth tokens."""

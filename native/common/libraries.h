/* Functions of libraries that are found at run time. The extension links none, so it builds without their headers. */
#ifndef CORRAL_LIBRARIES_H
#define CORRAL_LIBRARIES_H

#include "native.h"

#include <dlfcn.h>

/* Sets a pointer to a function of the variable `library`. */
#define FIND(function, name) (*(void **)&(function) = dlsym(library, name))

/* A compiled module with the libraries that it has loaded; the program if the module is built in. Or NULL. */
static inline void *library_of_module(const char *name) {
    PyObject *module = PyImport_ImportModule(name);
    PyObject *file = module ? PyModule_GetFilenameObject(module) : NULL;
    PyObject *path = file ? PyUnicode_EncodeFSDefault(file) : NULL;
    void *library = module ? dlopen(path ? PyBytes_AS_STRING(path) : NULL, RTLD_LAZY | RTLD_NOLOAD) : NULL;
    Py_XDECREF(module);
    Py_XDECREF(file);
    Py_XDECREF(path);
    PyErr_Clear();
    return library;
}

#endif

package program

import "syscall"

// errBadLibrary is the error of exec for a damaged loader.
const errBadLibrary = syscall.ELIBBAD

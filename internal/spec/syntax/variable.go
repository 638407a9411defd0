package syntax

// VarsEnv is the variable in which ganglion passes the values of --var to a Go program, as a JSON object.
const VarsEnv = "GANGLION_VARS"

// Package resident lowers the resident memory of a process that runs for long.
package resident

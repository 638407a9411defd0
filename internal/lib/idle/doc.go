// Package idle lowers the CPU time of an agent that has nothing to do. Wake-ups cause most of it.
package idle

// Package admit checks the declarations of an apply, and finds their warnings. The client and the leader both call it.
package admit

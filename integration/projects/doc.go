// Package projects tests Compose projects of real software, and one-off commands, on real meshes with
// both drivers. It has only tests.
package projects

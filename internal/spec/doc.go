// Package spec answers questions about declarations that the agent and the client ask, and that users do not need. Its
// subpackages read the languages within a declaration: names and placeholders, expressions, and schedules.
package spec

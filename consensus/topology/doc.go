// Package topology has the types in which the API describes what runs where.
//
// Client.Status of package client returns an [AppStatus]: the [AppState] of an app, and a [CopyStatus] with the [CopyState]
// of each copy. Client.Plan returns a [Preview].
package topology

// Package topology has the types in which the API describes what runs where.
//
// [AppStatus] is the state of an app, with a [CopyStatus] for each copy. [Preview] is the result of a plan. Package client
// returns both.
package topology

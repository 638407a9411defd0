// Package intent is the vocabulary in which users declare what a mesh should
// run: apps and reflexes, as plain Go structs.
//
// The same structs are the Go form (see Main), the target of the HCL form
// (package intent/hcl), the JSON that `apply` sends, and the specification that
// the replicated topology stores. There is no second set of types.
//
// A declaration passes through three stages. As written, its omitted fields are zero. App.WithDefaults normalizes it by
// filling in every default of docs/fields.md. Intents.Validate then reports all problems, each with the path of its
// field. Only normalized, validated intents are stored.
//
// The package imports only the standard library and small internal helpers. It holds no clock, no
// randomness and no input or output besides Main and Live.
package intent

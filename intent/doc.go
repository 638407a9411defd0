// Package intent declares what a mesh should run, as plain Go structs. [Main] is the main function of a program that
// ganglion apply runs:
//
//	intent.Main(func(m *intent.Mesh) {
//		m.App(intent.App{Name: "web", Run: intent.Run{Command: []string{"/usr/bin/web"}}})
//	})
//
// [Mesh] has a method for each kind of declaration. The fields of [App] and the others are the keys of docs/fields.md. With
// [Live] in place of Main, the declarations depend on a [View] of the mesh, and [Eval] tests them.
//
// A declaration passes through three stages. As written, its omitted fields are zero. [Intents.Normalize] fills in every
// default. [Intents.Validate] then reports all problems, each with the path of its field. The mesh stores only normalized,
// valid intents.
//
// The same structs are the target of the HCL form (package intent/hcl), the JSON of the API, and the specification that the
// mesh stores. The package needs only the standard library. It has no clock, no randomness, and no input or output besides
// Main and Live.
package intent

// Package hidden gives a struct of a public package a field that only this module can read and set.
//
// The struct embeds a [Field] under an unexported name. Other modules cannot import this package, so they have no access
// to the value, and go doc does not show it.
package hidden

// Field holds the value. A copy of the struct has a copy of the value.
type Field[T any] struct{ value T }

func (f *Field[T]) pointer() *T { return &f.value }

// Holder is a pointer to a struct that embeds a Field.
type Holder[T any] interface{ pointer() *T }

// In returns the hidden field of a struct.
func In[T any](holder Holder[T]) *T { return holder.pointer() }

// With returns a copy of a struct whose hidden field has the given value.
func With[S, T any, P interface {
	*S
	pointer() *T
}](holder S, value T) S {
	*P(&holder).pointer() = value
	return holder
}

package radix

import iradix "github.com/hashicorp/go-immutable-radix/v2"

// untyped wraps an iradix.Tree[any], so that importing packages do not see that generic type and compile it again. Its
// methods must not be inlined, because an inlined body would expose the type. An interface would hide the type too, but
// would make each key escape to the heap.
type untyped struct {
	hidden any // a *iradix.Tree[any], or nil for the empty tree
}

var empty = iradix.New[any]()

//go:noinline
func (u untyped) len() int { return treeOf(u).Len() }

//go:noinline
func (u untyped) get(key []byte) (any, bool) { return treeOf(u).Get(key) }

//go:noinline
func (u untyped) insert(key []byte, value any) untyped {
	next, _, _ := treeOf(u).Insert(key, value)
	return untyped{next}
}

//go:noinline
func (u untyped) delete(key []byte) untyped {
	next, _, _ := treeOf(u).Delete(key)
	return untyped{next}
}

//go:noinline
func (u untyped) first() (key []byte, value any) {
	key, value, _ = treeOf(u).Root().Minimum()
	return key, value
}

//go:noinline
func (u untyped) walkPrefix(prefix []byte, visit func(key []byte, value any) (stop bool)) {
	treeOf(u).Root().WalkPrefix(prefix, visit)
}

//go:noinline
func (u untyped) walkFrom(lowest []byte, visit func(value any) (stop bool)) {
	entries := treeOf(u).Root().Iterator()
	entries.SeekLowerBound(lowest)
	for {
		if _, value, ok := entries.Next(); !ok || visit(value) {
			return
		}
	}
}

// treeOf returns the radix tree inside u. It is not a method, because a method's signature would expose the iradix type to
// importers, which would then compile it again.
func treeOf(u untyped) *iradix.Tree[any] {
	if tree, ok := u.hidden.(*iradix.Tree[any]); ok {
		return tree
	}
	return empty
}

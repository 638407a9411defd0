package radix

import iradix "github.com/hashicorp/go-immutable-radix/v2"

// untypedTree wraps an iradix.Tree[any], so that importing packages do not see that generic type and compile it again. Its
// methods must not be inlined, because an inlined body would expose the type. An interface would hide the type too, but
// would make each key escape to the heap.
type untypedTree struct {
	hidden any // a *iradix.Tree[any], or nil for the empty tree
}

var empty = iradix.New[any]()

//go:noinline
func (u untypedTree) len() int { return unwrapTree(u).Len() }

//go:noinline
func (u untypedTree) get(key []byte) (any, bool) { return unwrapTree(u).Get(key) }

//go:noinline
func (u untypedTree) insert(key []byte, value any) untypedTree {
	next, _, _ := unwrapTree(u).Insert(key, value)
	return untypedTree{next}
}

//go:noinline
func (u untypedTree) delete(key []byte) untypedTree {
	next, _, _ := unwrapTree(u).Delete(key)
	return untypedTree{next}
}

//go:noinline
func (u untypedTree) first() (key []byte, value any) {
	key, value, _ = unwrapTree(u).Root().Minimum()
	return key, value
}

//go:noinline
func (u untypedTree) walkPrefix(prefix []byte, visit func(key []byte, value any) (stop bool)) {
	unwrapTree(u).Root().WalkPrefix(prefix, visit)
}

//go:noinline
func (u untypedTree) walkFrom(lowest []byte, visit func(value any) (stop bool)) {
	entries := unwrapTree(u).Root().Iterator()
	entries.SeekLowerBound(lowest)
	for {
		if _, value, ok := entries.Next(); !ok || visit(value) {
			return
		}
	}
}

// unwrapTree returns the radix tree inside u. It is not a method, because a method's signature would expose the iradix type to
// importers, which would then compile it again.
func unwrapTree(u untypedTree) *iradix.Tree[any] {
	if tree, ok := u.hidden.(*iradix.Tree[any]); ok {
		return tree
	}
	return empty
}

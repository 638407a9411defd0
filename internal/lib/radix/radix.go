// Package radix is an immutable map with ordered keys: a typed view of hashicorp's radix tree.
//
// The package exists to save compile time. Each package that can reach a generic type through an import compiles all of
// its methods again, once for each element type. For iradix.Tree and the cache inside it, that is half a megabyte of
// code each time. Here iradix is instantiated once, and no exported declaration names it.
package radix

import "iter"

// Tree maps keys to values. Insert and Delete return a new Tree that shares the unchanged parts, so
// any number of goroutines may read a Tree. The zero Tree is empty.
type Tree[T any] struct{ untyped untypedTree }

// Len returns the number of keys.
func (t Tree[T]) Len() int { return t.untyped.len() }

// Get returns the value of a key.
func (t Tree[T]) Get(key []byte) (T, bool) {
	stored, found := t.untyped.get(key)
	value, _ := stored.(T)
	return value, found
}

// Insert returns a tree in which the key has the value. The tree keeps the key: do not modify it.
func (t Tree[T]) Insert(key []byte, value T) Tree[T] { return Tree[T]{t.untyped.insert(key, value)} }

// Delete returns a tree without the key.
func (t Tree[T]) Delete(key []byte) Tree[T] { return Tree[T]{t.untyped.delete(key)} }

// First returns the lowest key and its value, or zero values if the tree is empty.
func First[T any](t Tree[T]) (key []byte, value T) {
	key, stored := t.untyped.first()
	value, _ = stored.(T)
	return key, value
}

// The iterators are functions, not methods, so that only their callers compile them.

// Values returns all values in the order of their keys.
func Values[T any](t Tree[T]) iter.Seq[T] { return WithPrefix(t, nil) }

// WithPrefix returns the values whose keys begin with prefix, in the order of their keys.
func WithPrefix[T any](t Tree[T], prefix []byte) iter.Seq[T] {
	return func(yield func(T) bool) {
		t.untyped.walkPrefix(prefix, func(_ []byte, stored any) (stop bool) { return !yield(stored.(T)) })
	}
}

// From returns the values in the order of their keys, skipping all keys below minKey.
func From[T any](t Tree[T], minKey []byte) iter.Seq[T] {
	return func(yield func(T) bool) {
		t.untyped.walkFrom(minKey, func(stored any) (stop bool) { return !yield(stored.(T)) })
	}
}

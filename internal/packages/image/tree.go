package image

import (
	"archive/tar"
	"iter"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/lib/bytesize"
)

// The names by which a layer removes files of lower layers.
const (
	whiteoutPrefix = ".wh."
	opaqueName     = ".wh..wh..opq" // hides all files that lower layers have in the same directory
)

const (
	maxHops  = 40         // most symlinks followed in one path, as in Linux
	maxSteps = 50_000_000 // limits the time spent on layers with long symlinks
)

// File is a file of an image's Tree. Hard links share one File.
type File struct {
	Entry
	Layer, Index int // number of the file's layer, and the file's index among that layer's entries
}

type node struct {
	file              *File
	parent            *node
	children          map[string]*node
	pathLen           int // length of the node's full path, in bytes
	lastWriteLayer    int // last layer that wrote this node or a file below it
	lastWhiteoutLayer int // number of the latest layer whose whiteout cleared this directory
}

// Tree is the file system of an image, in memory. It resolves every symlink inside itself, so the paths that All yields
// pass through no symlink and are safe to create on disk.
type Tree struct {
	root                          *node
	layer, nodes, metadata, steps int
	paths                         int // total bytes of all resolved paths, which symlinks can make longer than entry names
}

// NewTree returns the tree of an image without layers.
func NewTree() *Tree { return &Tree{root: &node{file: impliedDir()}, layer: -1} }

func impliedDir() *File { return &File{Entry: Entry{Type: tar.TypeDir, Mode: 0o755}} }

// Apply applies the next layer. After an error the tree is not usable.
func (t *Tree) Apply(layer []Entry) error {
	t.layer++
	for i, e := range layer {
		if t.metadata += e.metadataBytes(); t.metadata > maxMetadata {
			return refuse("the names of the image's files have more than %s", bytesize.Binary(maxMetadata))
		}
		if err := t.apply(&File{e, t.layer, i}); err != nil {
			return refuse("%.80q: %v", e.Name, err)
		}
	}
	return nil
}

func (t *Tree) apply(f *File) error {
	dirName, name := path.Split(f.Name)
	if name == "." {
		if f.Type != tar.TypeDir {
			return refusedError("the root is not a directory")
		}
		t.root.file = f
		return nil
	}

	hidden, isWhiteout := strings.CutPrefix(name, whiteoutPrefix)
	dir, err := t.resolve(dirName, !isWhiteout || name == opaqueName)
	switch {
	case err != nil:
		return err
	case dir == nil: // a whiteout in a directory that does not exist
	case name == opaqueName:
		t.removeLowerLayerFiles(dir)
	case isWhiteout:
		t.applyWhiteout(dir, hidden)
	case f.Type == tar.TypeLink:
		return t.addHardLink(dir, name, f.Link)
	default:
		_, err = t.put(dir, name, f)
	}
	return err
}

// applyWhiteout deletes the named entry of a directory, as a whiteout file requests. A whiteout affects only lower layers,
// so files that the current layer has written there stay.
func (t *Tree) applyWhiteout(dir *node, name string) {
	t.steps++
	if n := dir.children[name]; n != nil && n.lastWriteLayer == t.layer {
		t.removeLowerLayerFiles(n)
	} else {
		delete(dir.children, name)
	}
}

// removeLowerLayerFiles removes the files of lower layers from dir. It visits a directory only once per layer, however many
// whiteouts name it, and never in the lowest layer.
func (t *Tree) removeLowerLayerFiles(dir *node) {
	if dir.lastWhiteoutLayer == t.layer {
		return
	}
	dir.lastWhiteoutLayer = t.layer
	for name := range dir.children {
		t.applyWhiteout(dir, name)
	}
}

func (t *Tree) addHardLink(dir *node, name, target string) error {
	dirName, base := path.Split(target)
	from, err := t.resolve(dirName, false)
	if err != nil {
		return err
	}
	if from == nil || from.children[base] == nil || from.children[base].file.Type == tar.TypeDir {
		return refuse("it is a hard link to %.80q, which is not a file of the image", target)
	}
	_, err = t.put(dir, name, from.children[base].file)
	return err
}

// put replaces the file at a name. A directory that replaces a directory keeps its content.
func (t *Tree) put(dir *node, name string, f *File) (*node, error) {
	if n := dir.children[name]; n != nil && n.file.Type == tar.TypeDir && f.Type == tar.TypeDir {
		n.file, n.lastWriteLayer = f, t.layer
		return n, nil
	}

	n := &node{file: f, parent: dir, pathLen: dir.pathLen + 1 + len(name), lastWriteLayer: t.layer}
	t.paths += n.pathLen
	switch t.nodes++; {
	case dir.file.Type != tar.TypeDir:
		return nil, refusedError("a part of its path is not a directory")
	case t.nodes > MaxFiles:
		return nil, refuse("the image has more than %d files", MaxFiles)
	case t.paths > maxMetadata:
		return nil, refuse("the paths of the image's files have more than %s", bytesize.Binary(maxMetadata))
	case len(name) > maxName || n.pathLen > maxPath:
		return nil, refusedError("its name or its path is too long")
	case dir.children == nil:
		dir.children = map[string]*node{}
	}
	dir.children[name] = n
	return n, nil
}

// resolve returns the node at a path from the root, following all symlinks. If write is true, it creates missing
// directories; otherwise it returns nil for a missing path.
func (t *Tree) resolve(name string, write bool) (current *node, err error) {
	current = t.root
	for hops := 0; name != ""; {
		var part string
		part, name, _ = strings.Cut(name, "/")
		if t.steps++; t.steps > maxSteps {
			return nil, refusedError("the links and whiteouts of the image take too long to follow")
		}

		next := current.children[part]
		switch {
		case part == "" || part == "." || part == ".." && current == t.root:
			continue
		case part == "..":
			next = current.parent
		case next == nil && !write:
			return nil, nil
		case next == nil:
			if next, err = t.put(current, strings.Clone(part), impliedDir()); err != nil {
				return nil, err
			}
		case next.file.Type == tar.TypeSymlink:
			if hops++; hops > maxHops {
				return nil, refusedError("its path has a loop of links")
			}
			t.steps += (len(name) + len(next.file.Link)) / 64
			if name = next.file.Link + "/" + name; path.IsAbs(name) {
				current = t.root
			}
			continue
		}
		if current = next; write {
			current.lastWriteLayer = t.layer
		}
	}
	return current, nil
}

// Stat returns the file at a path, following all symlinks. It returns nil if there is none.
func (t *Tree) Stat(name string) *File {
	if n, _ := t.resolve(name, false); n != nil {
		return n.file
	}
	return nil
}

// All yields the relative path and the File of every entry of the tree, each directory before its content. The first is ".".
func (t *Tree) All() iter.Seq2[string, *File] {
	return func(yield func(string, *File) bool) { t.root.walk(".", yield) }
}

func (n *node) walk(name string, yield func(string, *File) bool) bool {
	if !yield(name, n.file) {
		return false
	}
	for _, child := range slices.Sorted(maps.Keys(n.children)) {
		if !n.children[child].walk(path.Join(name, child), yield) {
			return false
		}
	}
	return true
}

// Accounts returns the users and groups of the image.
func (t *Tree) Accounts() (a Accounts) {
	if f := t.Stat("etc/passwd"); f != nil {
		a.Passwd = f.Text
	}
	if f := t.Stat("etc/group"); f != nil {
		a.Group = f.Text
	}
	return a
}

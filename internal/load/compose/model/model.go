// Package model reads Compose files as Compose does. It merges them, fills in the variables, and
// returns one tree in the long syntax, in which each value knows its file and line.
//
// The package does no I/O. The caller supplies the environment and the files.
package model

import "fmt"

// Input names the files of a project. Paths are absolute, or relative to the directory of the
// project, with forward slashes.
type Input struct {
	// Files are merged in this order. Without any, Load takes those of COMPOSE_FILE, or else the
	// default file of the directory and its override file.
	Files []string
	// Dir is the absolute path of the project's directory. Its name is the default name of the project.
	Dir      string
	Name     string   // project name, like docker compose --project-name
	Profiles []string // profiles to activate, like docker compose --profile; default: COMPOSE_PROFILES
	EnvFiles []string // files with variables, like docker compose --env-file; default: .env
	// ReadFile returns an error that wraps fs.ErrNotExist for a missing file.
	ReadFile func(path string) ([]byte, error)
	// LookupEnv reads an environment variable, which overrides .env. If LookupEnv is nil, the environment counts as empty.
	LookupEnv func(name string) (string, bool)
}

// Project is a loaded project. A key whose value is null is left out, except in environment and in
// the networks of a service. Local paths are ".", begin with "./", "../" or "~", or are absolute.
//
// The tree is normalized further than by "docker compose config". Each ulimit has the keys "soft" and "hard". extra_hosts
// maps each name to a list. Each secret and config of a service has an absolute target, and any mode is in octal. depends_on
// names only active services.
type Project struct {
	Name string // the project name, chosen by the same rules as in Docker Compose
	// Root has the keys services, networks, volumes, secrets and configs, in the form that docker
	// compose config prints. Keys that begin with x- are kept. Services are in the order of the files.
	Root  *Node
	Files []string // the merged Compose files, without those read through "include" or "extends"
	// Inactive holds the services that no active profile turns on. They are removed from the tree in Root.
	Inactive []*Node
	Profiles []string // the active profiles
	// Unknown lists the keys that are not in the Compose specification. They are removed from the tree in Root.
	Unknown  []UnknownKey
	Warnings []Problem // problems that do not stop loading, such as a variable that is not set
	Unset    []string  // the variables that the files use, and that nothing sets; sorted
	// Blanks has the positions of the values in which such a variable counts as empty, or is left out.
	Blanks map[Pos]bool
}

// UnknownKey is a key that the Compose specification does not have.
type UnknownKey struct {
	Pos
	Service string // the service that has the key; empty for a key outside of any service
	Path    string // path of the key in its service, or else in the file: "healthcheck.intervall"
	Near    string // the key that was probably meant, or ""
}

// Pos is a place in a file. Line is 0 if it is not known.
type Pos struct {
	File string
	Line int
}

// Problem is a warning, or the reason why a project cannot be loaded. Text is one line of printable
// text, without any value from the environment or from an env file.
type Problem struct {
	Pos
	Text string
}

func (p *Problem) Error() string {
	switch {
	case p.File == "":
		return p.Text
	case p.Line == 0:
		return p.File + ": " + p.Text
	}
	return fmt.Sprintf("%s:%d: %s", p.File, p.Line, p.Text)
}

// Node is a YAML value of a project: a scalar, a sequence or a mapping. Its methods treat a nil Node as an absent value.
type Node struct {
	Pos            // the position of the key, if the node has one
	Key     string // the node's key in its parent mapping
	Scalar  bool   // the node is a single value other than null
	Null    bool
	Text    string        // the value, if the node is a scalar
	Parts   []TextSegment // Text split by origin; nil unless some of it comes from a variable
	Items   []*Node       // the elements, if the node is a sequence
	Entries []*Node       // the entries in file order, if the node is a mapping

	tag       string // the YAML tag
	number    string // canonical text of a YAML number or boolean, as Compose prints it: 1.1 for 1.10
	maskedKey string // the form of Key for messages, with ${NAME} in place of a variable's value
}

// TextSegment is a piece of a scalar's text, with the variable that it comes from, if any.
type TextSegment struct {
	Text string
	// Variable names the variable that supplied Text, from the environment or from an env file. It is empty for literal text
	// of a Compose file.
	Variable string
	// File is the env file that sets Variable, or "" for the environment. Two env files may give one
	// variable different values.
	File string
	// Piece is set if Text is only a part of the variable's value: for example, one word after a command was split, or the
	// text around ${OTHER} in a line of an env file.
	Piece bool
}

// Get returns the value at a path of keys, or nil.
func (n *Node) Get(keys ...string) *Node {
	if n == nil || len(keys) == 0 {
		return n
	}
	for _, e := range n.Entries {
		if e.Key == keys[0] {
			return e.Get(keys[1:]...)
		}
	}
	return nil
}

// Empty reports whether n is absent, null, [] or {}.
func (n *Node) Empty() bool { return n == nil || !n.Scalar && len(n.Items)+len(n.Entries) == 0 }

// String returns the text of a scalar, or "".
func (n *Node) String() string {
	if n == nil {
		return ""
	}
	return n.Text
}

// True reports whether the node is the boolean true. Other spellings, such as "yes", were normalized during loading.
func (n *Node) True() bool { return n.String() == "true" }

// All returns the items of a sequence, or the entries of a mapping.
func (n *Node) All() []*Node {
	switch {
	case n == nil:
		return nil
	case len(n.Items) > 0:
		return n.Items
	}
	return n.Entries
}

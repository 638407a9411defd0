package intent

// File is a file or a directory that travels with an app. Its key in App.Files is the path at which
// the copy sees it. It has a Source or a Content.
type File struct {
	// Source is a local file or directory. apply packs it, and replaces it by sha256:….
	Source string `json:"source,omitempty"`
	// Content is the text of a file. It may hold placeholders, and the values of secrets.
	Content string `json:"content,omitempty"`
	Mode    string `json:"mode,omitempty"`  // octal; default: that of Source, or 0444
	Owner   string `json:"owner,omitempty"` // UID or UID:GID
	// Writable lets the copy change the file. The changes last until its next version or its next host.
	Writable bool   `json:"writable,omitempty"`
	OnChange string `json:"on_change,omitempty"` // as of a Secret; default restart
}

// MaxFiles is how many files and directories an app may declare.
const MaxFiles = 64

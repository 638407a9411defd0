package textfile

import (
	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
)

var spacedHeredoc = lazyregexp.New(`(<<-?[A-Za-z_][\w-]*)[ \t]+(\r?\n)`)

// TrimHeredocs removes the spaces after each <<NAME that ends a line. HCL refuses them. It also
// changes such lines within a heredoc, so use it only for text that cannot be read as it is.
func TrimHeredocs(src []byte) []byte { return spacedHeredoc().ReplaceAll(src, []byte("$1$2")) }

package textfile

import (
	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
)

var spacedHeredoc = lazyregexp.New(`(<<-?[A-Za-z_][\w-]*)[ \t]+(\r?\n)`)

// TrimHeredocs removes trailing spaces after a heredoc's opening <<NAME, which HCL rejects. It matches by pattern, so it
// also trims after a <<NAME in a heredoc's body. Therefore use it only on text that fails to parse.
func TrimHeredocs(src []byte) []byte { return spacedHeredoc().ReplaceAll(src, []byte("$1$2")) }

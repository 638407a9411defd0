package textfile

import (
	"regexp"
	"sync"
)

var spacedHeredoc = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`(<<-?[A-Za-z_][\w-]*)[ \t]+(\r?\n)`) })

// TrimHeredocs removes the spaces after each <<NAME that ends a line. HCL refuses them. It also
// changes such lines within a heredoc, so use it only for text that cannot be read as it is.
func TrimHeredocs(src []byte) []byte { return spacedHeredoc().ReplaceAll(src, []byte("$1$2")) }

package artifact

import (
	"context"
	"io"
	"os"
	"path"
	"strings"
)

const (
	// programHeadSize covers the machine in the header of an ELF file.
	programHeadSize = 20
	maxLinks        = 40
)

// ReadProgramHead returns the first bytes of a file in a package, without unpacking it. It follows symbolic links, and
// returns nil if there is no such file. singleFileName is as for Store.Unpack.
func ReadProgramHead(ctx context.Context, f *os.File, name, singleFileName string) ([]byte, error) {
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	t := newTree(nil, Limits{}.withDefaults(), info.Size())
	t.heads = map[string]string{}
	if _, err := unpack(ctx, t, io.NewSectionReader(f, 0, info.Size()), cleanName(singleFileName)); err != nil {
		return nil, err
	}

	name = path.Clean(name)
	for range maxLinks {
		found, kind := t.find(name)
		if kind == kindFile {
			return []byte(t.heads[found]), nil
		}
		if kind != kindLink {
			break
		}
		rest := strings.Split(name, "/")[strings.Count(found, "/")+1:]
		name = path.Join(path.Dir(found), t.links[found], path.Join(rest...))
	}
	return nil, nil
}

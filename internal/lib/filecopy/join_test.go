package filecopy

import (
	"archive/tar"
	"bytes"
	"maps"
	"os"
	"path/filepath"
	"testing"
)

// A directory that lies deep in another gets the parents that are missing, also without an outer one.
func TestArchiveJoinerCreatesParentDirectories(t *testing.T) {
	for _, outer := range []tree{nil, {"a": "/", "a/kept": "1", "z": "2"}} {
		var stream bytes.Buffer
		all, want := NewTarJoiner(&stream), tree{"a": "/", "a/b": "/", "a/b/c": "/", "a/b/c/rows": "3"}
		add := func(files tree, at string) {
			var archive bytes.Buffer
			_, err := Pack(&archive, files.root(t), ".", "top")
			must(t, err, all.Add(&archive, at, []string{"z"}))
		}
		if outer != nil {
			add(outer, "")
			want["a/kept"] = "1"
		}
		add(tree{"rows": "3"}, "a/b/c")
		dest := tree{}.root(t)
		must(t, all.Close(), Unpack(&stream, dest, ".", Options{Whole: true}))
		if got := read(t, dest); !maps.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	}
}

func TestUnpackRefusesHardLinksToFilesOutsideTheDestination(t *testing.T) {
	around := tree{"secret": "x", "volume": "/", "volume/up": "->.."}.root(t)
	dest, err := around.OpenRoot("volume")
	must(t, err)
	defer dest.Close()
	for _, target := range []string{"../secret", "up/secret", filepath.Join(around.Name(), "secret")} {
		var stream bytes.Buffer
		w := tar.NewWriter(&stream)
		must(t, w.WriteHeader(&tar.Header{Typeflag: tar.TypeDir, Name: "./", Mode: 0o755}),
			w.WriteHeader(&tar.Header{Typeflag: tar.TypeLink, Name: "link", Linkname: target}), w.Close())
		err := Unpack(&stream, dest, ".", Options{Whole: true})
		if _, missing := dest.Lstat("link"); err == nil || !os.IsNotExist(missing) {
			t.Errorf("a link to %s: %v, %v", target, err, missing)
		}
	}
}

package artifact

import (
	"bytes"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// Damaged metadata is rebuilt from the package, because no other host may have it.
func TestDamagedMetadataIsRebuiltFromThePackage(t *testing.T) {
	data := noise(1, 2*ChunkSize+17)
	for name, spoil := range map[string]func(path string) error{
		"missing": os.Remove,
		"empty":   func(path string) error { return os.Truncate(path, 0) },
		"half":    func(path string) error { return os.Truncate(path, 60) },
		"flipped": func(path string) error {
			b, err := os.ReadFile(path)
			if err != nil {
				return err
			}
			b[len(b)/2] ^= 1
			return os.WriteFile(path, b, 0o600)
		},
		"not writable": replaceByDir,
	} {
		t.Run(name, func(t *testing.T) {
			s := newStore(t)
			d, err := s.Put(t.Context(), bytes.NewReader(data), PutOptions{Name: "web"})
			if err != nil {
				t.Fatal(err)
			}
			want, err := s.Chunks(d)
			if err != nil {
				t.Fatal(err)
			}
			if err := spoil(s.disk.path(dirPackages, d.hex()+metaSuffix)); err != nil {
				t.Fatal(err)
			}
			for range 2 { // the second round reads the rebuilt file
				s = openStore(t, s.cfg.Dir)
				got, err := s.Chunks(d)
				if err != nil || got.Size != want.Size || len(got.Sums) != len(want.Sums) || !s.Has(d) {
					t.Errorf("%+v, %v; want %+v", got, err, want)
				}
			}
		})
	}
}

// replaceByDir has reads and writes of a file fail.
func replaceByDir(path string) error { return errors.Join(os.Remove(path), os.Mkdir(path, 0o700)) }

// A tree that a process uses stays, even if its metadata is damaged.
func TestUnpackedPackageInUseIsKeptDespiteDamagedMetadata(t *testing.T) {
	for name, spoil := range map[string]func(path string) error{
		"empty":        func(path string) error { return os.Truncate(path, 0) },
		"not writable": replaceByDir,
	} {
		t.Run(name, func(t *testing.T) { testDamagedMetaOfTree(t, spoil) })
	}
}

func testDamagedMetaOfTree(t *testing.T, spoil func(path string) error) {
	s := newStore(t)
	d, err := s.Put(t.Context(), bytes.NewReader([]byte("#!/bin/sh\n")), PutOptions{Name: "run.sh"})
	if err != nil {
		t.Fatal(err)
	}
	dir, err := s.Unpack(t.Context(), d, "run.sh")
	if err != nil {
		t.Fatal(err)
	}
	uses := exec.Command("sleep", "1000")
	uses.Dir = dir
	if err := uses.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() { uses.Process.Kill(); uses.Wait() }()
	if err := spoil(dir + metaSuffix); err != nil {
		t.Fatal(err)
	}
	s = openStore(t, s.cfg.Dir)
	if _, err := os.Stat(filepath.Join(dir, "run.sh")); err != nil {
		t.Errorf("with process %d in it: %v", uses.Process.Pid, err)
	}
	if info := s.List()[0]; info.Unpacked != int64(len("#!/bin/sh\n")) {
		t.Errorf("%+v", info)
	}
}

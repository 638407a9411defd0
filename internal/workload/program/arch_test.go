package program

import (
	"os"
	"path/filepath"
	"runtime"
	"testing"
)

func TestArchitectureIsReadFromAnExecutable(t *testing.T) {
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	if got := archOfFile(self); got != runtime.GOARCH {
		t.Errorf("this program is for %q", got)
	}

	const ident = "\x7fELF\x02\x01\x01\x00\x00\x00\x00\x00\x00\x00\x00\x00\x02\x00"
	for content, want := range map[string]string{
		ident + "\x3e\x00": "amd64", ident + "\x03\x00": "amd64", ident + "\xb7\x00": "arm64", ident + "\x28\x00": "arm64",
		ident + "\xf3\x00": "", ident: "", "#!/bin/sh\nexec sleep 86400\n": "", "": "",
	} {
		if got := Arch([]byte(content)); got != want {
			t.Errorf("%q is for %q, want %q", content, got, want)
		}
	}
}

func TestHasEmulator(t *testing.T) {
	const qemu = "\ninterpreter /usr/bin/qemu-aarch64\nflags: POF\noffset 0\nmagic 7f454c460201010000000000000000000200b700\n"
	for format, want := range map[string]bool{
		"enabled" + qemu: true, "disabled" + qemu: false,
		"enabled\ninterpreter /usr/bin/python3.11\nflags: \noffset 0\nmagic a70d0d0a\n": false,
	} {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, "format"), []byte(format), 0o600); err != nil {
			t.Fatal(err)
		}
		if got := hasEmulator(dir); got != want {
			t.Errorf("%q counts as an emulator: %t", format, got)
		}
	}
}

package syspackage

import (
	"bytes"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/packages/syspackage/syspackagetest"
)

func read(file []byte) (Info, error) { return Read(bytes.NewReader(file), int64(len(file))) }

// The tests of integration/install read real packages.
func TestPackageMetadataIsRead(t *testing.T) {
	for want, file := range map[Info][]byte{
		{Deb, "arm64", "1.2.0~rc1"}: syspackagetest.File(Deb, Name, "1.2.0~rc1", "arm64"),
		{RPM, "amd64", "1.2.0-1"}:   syspackagetest.File(RPM, Name, "1.2.0", "x86_64"),
	} {
		if got, err := read(file); got != want || err != nil {
			t.Errorf("got %+v, %v; want %+v", got, err, want)
		}
		for n := range file {
			if got, err := read(file[:n]); err == nil {
				t.Fatalf("%d of %d bytes are the package %+v", n, len(file), got)
			}
			damaged := bytes.Clone(file)
			damaged[n] ^= 0xff
			read(damaged) // must not panic
		}
	}
}

func TestFileThatIsNoValidGanglionDebOrRPMIsRefused(t *testing.T) {
	for want, file := range map[string][]byte{
		"it is neither a deb nor an rpm":                []byte("#!/bin/sh\nexit 0\n"),
		"it is the package nginx, not ganglion":         syspackagetest.File(RPM, "nginx", "1", "x86_64"),
		"it has no valid name, version or architecture": syspackagetest.File(RPM, Name, "1\x1b[2J", "x86_64"),
	} {
		if _, err := read(file); err == nil || err.Error() != want {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

func TestPackageVersionIsMappedToARelease(t *testing.T) {
	for version, want := range map[string]string{
		"1.2.0": "v1.2.0", "1.2.0-1": "v1.2.0", "1.2.0~rc.1": "v1.2.0-rc.1", "1.2.0~rc1+3.gabcdef.dirty-1": "v1.2.0-rc1-3-gabcdef-dirty",
		"0.5.0+2900.gabcdef12": "v0.5.0-2900-gabcdef12", "0.0.0~20260102030405.abcdef.dirty": "abcdef-dirty",
	} {
		if got := (Info{Version: version}).Release(); got != want {
			t.Errorf("%s is the release %s, want %s", version, got, want)
		}
	}
}

// Whatever is accepted has a version and an architecture that are safe to print.
func FuzzRead(f *testing.F) {
	f.Add(syspackagetest.File(Deb, Name, "1.2.0", "arm64"))
	f.Add(syspackagetest.File(RPM, Name, "1.2.0", "x86_64"))
	f.Fuzz(func(t *testing.T, file []byte) {
		if info, err := read(file); err == nil && !(validField().MatchString(info.Version) && validField().MatchString(info.Arch) && info.Release() != "") {
			t.Errorf("got %+v", info)
		}
	})
}

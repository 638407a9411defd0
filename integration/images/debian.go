//go:build linux

package images

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
)

// basePackages are in the layer that all images but static share.
var basePackages = strings.Fields("bash dash coreutils findutils grep sed mawk gosu procps libc-bin")

// omittedPackages are patterns of dependencies that no image uses. Most serve maintainer scripts.
var omittedPackages = strings.Fields(`
	*perl* adduser base-files debconf debianutils dpkg init-system-helpers lsb-base openssl passwd
	sensible-utils ssl-cert sysvinit-utils tar ucf usrmerge libpam-modules* libpam-runtime libsemanage*
	libsepol* libdb5* libgdbm* iproute2 libbpf1 libelf1 libmnl0 libxtables12 libcap2-bin libtirpc* libnsl2
	locales libc-l10n libllvm* libz3-* postgresql-common postgresql-client-common
	python3-distutils python3-lib2to3 python3-setuptools`)

// omittedPaths are patterns of files and trees that no image uses.
var omittedPaths = strings.Fields(`
	usr/share/doc usr/share/man usr/share/info usr/share/locale usr/share/lintian usr/share/bug
	usr/share/zoneinfo/right usr/share/zoneinfo/posix usr/include usr/lib/*/gconv usr/lib/systemd
	usr/lib/postgresql/*/lib/bitcode usr/lib/postgresql/*/lib/llvmjit* usr/share/postgresql/*/man
	var/run var/lock`)

// debianLayer returns the path of a layer with the files of the packages and their dependencies,
// without the packages that a layer of below has. The layer starts with the given entries.
func debianLayer(ctx context.Context, packages, below []string, first []entry) (string, error) {
	name := "layer-" + key(packages, below, first, omittedPackages, omittedPaths) + ".tar"
	return cached(name, func(w io.Writer) error {
		dir := cachePath(name + ".debs")
		if err := os.MkdirAll(dir, 0o755); err != nil {
			return err
		}
		defer os.RemoveAll(dir)
		if err := download(ctx, dir, packages, below); err != nil {
			return err
		}
		debs, err := os.ReadDir(dir)
		if err != nil {
			return err
		}
		layer := newLayerWriter(w)
		if err := layer.add(first, nil); err != nil {
			return err
		}
		for _, deb := range debs {
			if err := addDeb(ctx, layer, filepath.Join(dir, deb.Name())); err != nil {
				return fmt.Errorf("read %s: %w", deb.Name(), err)
			}
		}
		return layer.tar.Close()
	})
}

// download puts the packages of a layer into dir. If the machine's package lists are missing or
// stale, it fetches lists of its own.
func download(ctx context.Context, dir string, packages, below []string) error {
	if release, _ := os.ReadFile("/etc/os-release"); !bytes.Contains(release, []byte("VERSION_CODENAME=bookworm")) {
		return unavailable("they are built from the packages of Debian 12, and this machine runs another system")
	}
	unlock, err := lock("apt")
	if err != nil {
		return err
	}
	defer unlock()
	fetch := func() error {
		want, err := closure(ctx, slices.Concat(below, packages))
		if err != nil {
			return err
		}
		have, err := closure(ctx, below)
		if err != nil {
			return err
		}
		want = slices.DeleteFunc(want, func(p string) bool { return slices.Contains(have, p) || matches(omittedPackages, p) })
		_, err = apt(ctx, dir, append([]string{"download"}, want...)...)
		return err
	}
	if fetch() == nil {
		return nil
	}
	if err := os.MkdirAll(cachePath("lists/partial"), 0o755); err != nil {
		return err
	}
	if _, err := apt(ctx, dir, "update"); err != nil {
		return err
	}
	return fetch()
}

// closure returns the packages that apt would install on an empty system.
func closure(ctx context.Context, packages []string) ([]string, error) {
	if len(packages) == 0 {
		return nil, nil
	}
	out, err := apt(ctx, "", append([]string{"install", "--print-uris", "--no-install-recommends"}, packages...)...)
	var names []string
	for line := range strings.Lines(out) { // 'URI' NAME_VERSION_ARCH.deb SIZE SUM
		if fields := strings.Fields(line); len(fields) > 2 {
			name, _, _ := strings.Cut(fields[1], "_")
			names = append(names, name)
		}
	}
	return names, err
}

// apt runs apt-get with the machine's sources and transport, as if no package were installed.
func apt(ctx context.Context, dir string, args ...string) (string, error) {
	options := []string{
		"-qq", "-o", "Acquire::Retries=3", "-o", "Dir::State::status=/dev/null",
		"-o", "Dir::Cache::archives=" + cachePath(""), // --print-uris omits the packages that lie there
		"-o", "Dir::Cache::pkgcache=" + cachePath("pkgcache.bin"), // saves a second in each call
		"-o", "Dir::Cache::srcpkgcache=",
	}
	if _, err := os.Stat(cachePath("lists")); err == nil {
		options = append(options, "-o", "Dir::State::lists="+cachePath("lists"))
	}
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, "apt-get", append(options, args...)...)
	cmd.Dir, cmd.Stderr = dir, &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", unavailable(fmt.Sprintf("apt-get %s: %v: %s", args[0], err, strings.Join(strings.Fields(stderr.String()), " ")))
	}
	return string(out), nil
}

// addDeb adds the files of a package to a layer.
func addDeb(ctx context.Context, layer *layerWriter, deb string) error {
	data, err := exec.CommandContext(ctx, "dpkg-deb", "--fsys-tarfile", deb).Output()
	if err != nil {
		return err
	}
	r := tar.NewReader(bytes.NewReader(data))
	for {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		if h.Name = mergeUsr(h.Name); h.Name == "." || matches(omittedPaths, h.Name) {
			continue
		}
		if h.Typeflag == tar.TypeLink {
			h.Linkname = mergeUsr(h.Linkname)
		}
		if err := layer.write(h, r); err != nil {
			return err
		}
	}
}

// mergeUsr returns where a file of a package lies when /bin, /sbin and /lib are links into /usr.
func mergeUsr(name string) string {
	name = path.Clean(name)
	if matches([]string{"bin", "sbin", "lib", "lib64"}, name) {
		return "usr/" + name
	}
	return name
}

// matches reports whether name, or a directory above it, matches one of the patterns.
func matches(patterns []string, name string) bool {
	for ; name != "."; name = path.Dir(name) {
		for _, pattern := range patterns {
			if ok, _ := path.Match(pattern, name); ok {
				return true
			}
		}
	}
	return false
}

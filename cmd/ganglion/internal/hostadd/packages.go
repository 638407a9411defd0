package hostadd

import (
	"os"
	"path/filepath"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/cmd/ganglion/internal/hostadd/plan"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/packages/syspackage"
)

// findPackages reads the named deb and rpm files. If none are named, it reads those in dist/ of the working directory, and
// in dist/ of the checkout that this program runs from.
func findPackages(named []string) (all []plan.Package, err error) {
	for _, path := range named {
		p, err := readPackage(path)
		if err != nil {
			return nil, api.Invalidf("add: --package %s: %w", textfile.QuoteArgForMessage(path), err)
		}
		all = append(all, p)
	}
	if len(named) > 0 {
		return all, nil
	}

	dirs := []string{"dist"}
	if self, err := os.Executable(); err == nil {
		dirs = append(dirs, filepath.Join(self, "..", "..", "dist"))
	}
	for _, dir := range dirs {
		files, _ := os.ReadDir(dir) // ignore the error: plan.Decide reports any package that is missing
		for _, f := range files {
			if ext := filepath.Ext(f.Name()); ext != ".deb" && ext != ".rpm" {
				continue
			}
			if p, err := readPackage(filepath.Join(dir, f.Name())); err == nil {
				all = append(all, p)
			}
		}
	}
	return all, nil
}

func readPackage(path string) (plan.Package, error) {
	file, err := os.Open(path)
	if err != nil {
		return plan.Package{}, err
	}
	defer file.Close()
	stat, err := file.Stat()
	if err != nil {
		return plan.Package{}, err
	}
	info, err := syspackage.Read(file, stat.Size())
	return plan.Package{Path: path, Format: info.Format, Arch: info.Arch, Release: info.Release(), Size: stat.Size(), Built: stat.ModTime()}, err
}

package artifact

import (
	"context"
	"io"
	"os"

	"github.com/ganglion-mesh/ganglion/workload/image"
)

// This file keeps the names that earlier releases exported.

// Deprecated: Use UnusedDurations.
type Ages = UnusedDurations

// Deprecated: Use ValidatePackage.
func Check(ctx context.Context, f *os.File, singleFileName string, lim Limits) error {
	return ValidatePackage(ctx, f, singleFileName, lim)
}

// Deprecated: Use PackageDescription.
type Described = PackageDescription

// Deprecated: Use FileHashesByPath.
func Files(ctx context.Context, f *os.File) (map[string]string, error) {
	return FileHashesByPath(ctx, f)
}

// Deprecated: Use FileTree.
func (images *Images) List(ctx context.Context, p image.Platform) (*image.Tree, error) {
	return images.FileTree(ctx, p)
}

// Deprecated: Use HasLayerFileList.
func (images *Images) ListedLayer(d Digest) bool { return images.HasLayerFileList(d) }

// Deprecated: Use RetentionPolicy.
type Keep = RetentionPolicy

// Deprecated: Use LocalPackage.
type Local = LocalPackage

// Deprecated: Use RepackInLegacyFormat.
func (l *LocalPackage) Earlier(ctx context.Context) (*LocalPackage, error) {
	return l.RepackInLegacyFormat(ctx)
}

// Deprecated: Use FileHashesByPath.
func (l *LocalPackage) Files(ctx context.Context) (map[string]string, error) {
	return l.FileHashesByPath(ctx)
}

// Deprecated: Use ReadTextFiles.
func (l *LocalPackage) Texts(ctx context.Context, names []string) (map[string]string, error) {
	return l.ReadTextFiles(ctx, names)
}

// Deprecated: Use FileNameFromURL.
func PlainName(raw string) string { return FileNameFromURL(raw) }

// Deprecated: Use PackPath.
func Prepare(ctx context.Context, path string) (*LocalPackage, error) { return PackPath(ctx, path) }

// Deprecated: Use PackPathWithZipOption.
func PrepareFor(ctx context.Context, path string, keepZipIntact bool) (_ *LocalPackage, err error) {
	return PackPathWithZipOption(ctx, path, keepZipIntact)
}

// Deprecated: Use PackTar.
func PrepareTar(ctx context.Context, name string, write func(context.Context, io.Writer) error) (*LocalPackage, error) {
	return PackTar(ctx, name, write)
}

// Deprecated: Use CollectGarbage.
func (s *Store) Collect(policy RetentionPolicy) ([]Info, error) { return s.CollectGarbage(policy) }

// Deprecated: Use DiskSpaceShortfall.
func (s *Store) Lacks(neededBytes int64, flush bool) int64 {
	return s.DiskSpaceShortfall(neededBytes, flush)
}

// Deprecated: Use LoadUnusedDurations.
func (s *Store) LoadAges() UnusedDurations { return s.LoadUnusedDurations() }

// Deprecated: Use RemoveUnpackedFiles.
func (s *Store) RemoveTrees(d Digest) error { return s.RemoveUnpackedFiles(d) }

// Deprecated: Use SaveUnusedDurations.
func (s *Store) SaveAges(ages UnusedDurations) error { return s.SaveUnusedDurations(ages) }

// Deprecated: Use FlushUnpackedFiles.
func (s *Store) Settle(ctx context.Context) error { return s.FlushUnpackedFiles(ctx) }

// Deprecated: Use UnpackedDir.
func (s *Store) Tree(d Digest, singleFileName string) (dir string, ok bool) {
	return s.UnpackedDir(d, singleFileName)
}

// Deprecated: Use ReadTextFiles.
func Texts(ctx context.Context, f *os.File, names []string) (map[string]string, error) {
	return ReadTextFiles(ctx, f, names)
}

// Deprecated: Use OpenFileAsPackage.
func Verbatim(ctx context.Context, path string) (*LocalPackage, error) {
	return OpenFileAsPackage(ctx, path)
}

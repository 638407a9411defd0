package source

import (
	"context"
	"io"
)

// This file keeps the names that earlier releases exported.

// Deprecated: Use FromFile.
func File(ctx context.Context, file string, archs []string) (*Source, error) {
	return FromFile(ctx, file, archs)
}

// Deprecated: Use NormalizeImageName.
func Name(s string) (string, error) { return NormalizeImageName(s) }

// Deprecated: Use FromRegistry.
func Registry(ctx context.Context, image string, archs []string) (*Source, error) {
	return FromRegistry(ctx, image, archs)
}

// Deprecated: Use FromReader.
func Stream(ctx context.Context, r io.Reader, name string, archs []string) (*Source, error) {
	return FromReader(ctx, r, name, archs)
}

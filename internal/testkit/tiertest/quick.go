//go:build !heavy

package tiertest

// Full is false in the quick tier: without the build tag heavy.
const Full = false

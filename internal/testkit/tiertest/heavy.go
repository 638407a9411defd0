//go:build heavy

package tiertest

// Full is true in the full tier, which the build tag heavy selects.
const Full = true

package artifact

// This file keeps the names that earlier releases exported.

// Deprecated: Use IsLayerUnpacked.
func (images *Images) UnpackedLayer(d Digest) bool { return images.IsLayerUnpacked(d) }

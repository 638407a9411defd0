package leader

// This file keeps the names that earlier releases exported.

// Deprecated: Use UnreadyCopy.
type Unready = UnreadyCopy

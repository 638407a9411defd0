package model

// This file keeps the names that earlier releases exported.

// Deprecated: Use IsDisabledBlock.
func (n *Node) Off() bool { return n.IsDisabledBlock() }

// Deprecated: Use TextSegment.
type Part = TextSegment

// Deprecated: Use UnknownKey.
type Unknown = UnknownKey

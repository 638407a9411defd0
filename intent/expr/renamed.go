package expr

// This file keeps the names that earlier releases exported.

// Deprecated: Use ConstantsComparedWith.
func (c *Condition) Compared(varIndex int) (consts []Value, noOtherUses bool) {
	return c.ConstantsComparedWith(varIndex)
}

// Deprecated: Use UsesLabelIndexSyntax.
func IndexesLabels(src string) bool { return UsesLabelIndexSyntax(src) }

// Deprecated: Use VariableValues.
type Source = VariableValues

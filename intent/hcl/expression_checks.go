package hcl

import (
	"errors"
	"fmt"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/zclconf/go-cty/cty"
	"github.com/zclconf/go-cty/cty/convert"
)

// Bounds on the evaluation. A file has no loops, so each node of an expression is evaluated once.
const (
	maxFailures     = 100  // expressions with a problem; later ones are not evaluated
	maxLocalChain   = 100  // locals that use each other in a row
	maxBranchItems  = 1000 // items in a branch of a condition; the library compares the type of each with all others
	maxOperandBytes = 256  // bytes of a string that the library may convert to a number
	maxExponent     = 64   // of a number, in base 2; the library prints every digit
	itemBytes       = 32   // what each item of a list or a map counts against scope.bytesLeft
)

// checked is an expression whose value must pass a check before the library goes on with it.
type checked struct {
	hclsyntax.Expression
	check func(cty.Value) error
}

// Value implements hclsyntax.Expression.
func (e checked) Value(ctx *hcl.EvalContext) (cty.Value, hcl.Diagnostics) {
	v, diags := e.Expression.Value(ctx)
	if diags.HasErrors() || !v.IsKnown() {
		return cty.DynamicVal, diags
	}
	if err := e.check(v); err != nil {
		return cty.DynamicVal, refusef(e.Range(), "%v", err)
	}
	return v, nil
}

// charge counts the size of a value against the bytes that variables and locals may add.
func (s *scope) charge(v cty.Value) error {
	for path, item := range cty.DeepValues(v) {
		if len(path) > 0 {
			s.bytesLeft -= itemBytes
			if key, ok := path[len(path)-1].(cty.GetAttrStep); ok {
				s.bytesLeft -= len(key.Name)
			} else if key, ok := path[len(path)-1].(cty.IndexStep); ok {
				s.bytesLeft -= stringBytes(key.Key)
			}
		}
		if s.bytesLeft -= stringBytes(item); s.bytesLeft < 0 {
			return errors.New("the values are too large")
		}
	}
	return nil
}

// stringBytes returns the length of a string, and 0 for any other value.
func stringBytes(v cty.Value) int {
	if v.Type() != cty.String || v.IsNull() || !v.IsKnown() {
		return 0
	}
	return len(v.AsString())
}

// checkBranch bounds the items in a branch of a condition, and counts them against the bytes that may be added.
func (s *scope) checkBranch(v cty.Value) error {
	items := 0
	for range cty.DeepValues(v) {
		s.bytesLeft -= itemBytes
		if items++; items > maxBranchItems || s.bytesLeft < 0 {
			return fmt.Errorf("a branch of a condition has more than %d items; use fewer", maxBranchItems)
		}
	}
	return nil
}

func checkStringPart(v cty.Value) error {
	if !v.IsNull() && !v.Type().IsPrimitiveType() {
		return errors.New("a list or a map cannot stand in a string")
	}
	return nil
}

var errPlaceholderOperand = errors.New("this value holds a placeholder, which the host fills in later; a condition or an operator cannot use it")

// checkOperand checks a value with which the library computes.
func checkOperand(v cty.Value) error {
	if hasPlaceholder(v) {
		return errPlaceholderOperand
	}
	return checkMagnitude(v)
}

// checkMagnitude refuses a number, or a string that converts to one, with which arithmetic or printing would take long.
func checkMagnitude(v cty.Value) error {
	if stringBytes(v) > maxOperandBytes {
		return fmt.Errorf("a number or a key has at most %d bytes", maxOperandBytes)
	}
	if number, err := convert.Convert(v, cty.Number); err == nil && !number.IsNull() {
		n := number.AsBigFloat()
		if exponent := n.MantExp(nil); n.IsInf() && v.Type() == cty.Number || exponent > maxExponent || exponent < -maxExponent {
			return errors.New("the number is out of range, or was divided by zero")
		}
	}
	return nil
}

// operandChecks returns the checks for the operands of one operator. The library takes "3" and 3 for unequal, which would
// silently choose the wrong branch for a variable without a default. So both sides of == and != must have one type.
func operandChecks(op *hclsyntax.Operation) (left, right func(cty.Value) error) {
	if op != hclsyntax.OpEqual && op != hclsyntax.OpNotEqual {
		return checkOperand, checkOperand
	}

	leftType := cty.DynamicPseudoType
	left = func(v cty.Value) error {
		if leftType = v.Type(); hasPlaceholder(v) {
			return errPlaceholderOperand
		}
		return nil
	}
	right = func(v cty.Value) error {
		if t := v.Type(); t.IsPrimitiveType() && leftType.IsPrimitiveType() && t != leftType {
			return fmt.Errorf("a %s never equals a %s; give both sides one type (a variable has the type of its default)", leftType.FriendlyName(), t.FriendlyName())
		}
		return left(v)
	}
	return left, right
}

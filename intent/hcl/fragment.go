package hcl

import (
	"reflect"

	"github.com/hashicorp/hcl/v2"
)

// DecodeBlock reads the inside of one block, such as that of update, into its struct of package
// intent. Attributes that src lacks keep their values, and lists grow. The result is not validated.
// The error is an *Error.
func DecodeBlock[T any](src []byte, into *T) error {
	f := &sourceFile{src: src}
	if body := parseSyntax(f, ""); body != nil {
		(&block{sourceFile: f, fieldRanges: map[string]hcl.Range{}}).decode(body, reflect.ValueOf(into).Elem())
	}
	return f.sortedError()
}

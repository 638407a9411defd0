package hcl

import (
	"reflect"

	"github.com/hashicorp/hcl/v2"
)

// DecodeBlock decodes the body of one HCL block, such as an update block, into the matching struct of package intent. Fields
// that src does not set keep their values, and lists are appended to. The result is not validated. The error is an *Error.
func DecodeBlock[T any](src []byte, into *T) error {
	f := &sourceFile{src: src}
	if body := parseSyntax(f, ""); body != nil {
		(&block{sourceFile: f, fieldRanges: map[string]hcl.Range{}}).decode(body, reflect.ValueOf(into).Elem())
	}
	return f.sortedError()
}

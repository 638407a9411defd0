package load

import (
	"strings"

	"github.com/hashicorp/hcl/v2"

	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

// ExplainInvalidCharacter replaces the HCL diagnostics of src by one that names the invalid character, if such a character is the
// first error. HCL's own message does not help when the character is invisible.
func ExplainInvalidCharacter(src []byte, diags hcl.Diagnostics) hcl.Diagnostics {
	if d := diags[0]; d.Subject != nil && strings.HasPrefix(d.Summary, "Invalid character") {
		if why := textfile.DescribeUnexpectedChar(d.Subject.SliceBytes(src)); why != "" {
			return hcl.Diagnostics{{Severity: hcl.DiagError, Summary: "invalid character", Detail: why, Subject: d.Subject}}
		}
	}
	return diags
}

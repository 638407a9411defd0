//go:build !linux

package artifact

import "errors"

func setACL(string, []Reader) error { return errors.ErrUnsupported }

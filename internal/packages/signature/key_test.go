package signature

import (
	"strings"
	"testing"
)

func TestMinisignIDHasNoLeadingZero(t *testing.T) {
	if got := minisignID(0x0145DFFBD162F689); got != "145DFFBD162F689" {
		t.Error(got)
	}
}

func TestSignatureWithALatin1CommentIsRefusedWithAdvice(t *testing.T) {
	_, err := Parse([]byte("untrusted comment: x\nRUQ\ntrusted comment: file:m\xfcnchen.zip\nAAAA\n"))
	if err == nil || !strings.Contains(err.Error(), "minisign -S -t") {
		t.Errorf("got %v", err)
	}
}

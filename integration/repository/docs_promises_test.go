package repository_test

import (
	"io/fs"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var (
	testName = regexp.MustCompile("`(Test[A-Za-z0-9]+)`")
	testFunc = regexp.MustCompile(`(?m)^func (Test[A-Za-z0-9]+)\(`)
	comment  = regexp.MustCompile(`(?m)//.*$`)
	code     = regexp.MustCompile(`\b(?:S[0-9]{1,2}|L[0-9]{1,2}|A[1-4])\b`)
)

// TestDocumentedPromisesNameExistingTests checks that each test that docs/internals/promises.md names exists, and that the page
// defines each code that comments cite.
func TestDocumentedPromisesNameExistingTests(t *testing.T) {
	page := text(t, "docs/internals/promises.md")
	tests, cited := map[string]bool{}, map[string]string{}
	err := filepath.WalkDir(".", func(path string, e fs.DirEntry, err error) error {
		if err != nil || filepath.Ext(path) != ".go" {
			return err
		}
		source := text(t, path)
		for _, m := range testFunc.FindAllStringSubmatch(source, -1) {
			tests[m[1]] = true
		}
		for _, c := range comment.FindAllString(source, -1) {
			for _, code := range code.FindAllString(c, -1) {
				cited[code] = path
			}
		}
		return nil
	})
	if err != nil || len(cited) < 10 {
		t.Fatalf("codes found: %v, %v", cited, err)
	}
	for _, m := range testName.FindAllStringSubmatch(page, -1) {
		if !tests[m[1]] {
			t.Errorf("there is no test %s", m[1])
		}
	}
	for code, path := range cited {
		if !strings.Contains(page, "("+code+")") && !strings.Contains(page, "| "+code+" |") {
			t.Errorf("%s cites %s, which docs/internals/promises.md does not define", path, code)
		}
	}
}

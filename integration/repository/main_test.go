// Package repository_test checks the rules of the repository that the compiler cannot: the
// allowed imports, the public interface, and that the docs agree with the code.
package repository_test

import (
	"log"
	"os"
	"testing"
)

// TestMain runs the tests in the root of the repository, so that they name files as the docs do.
func TestMain(m *testing.M) {
	if err := os.Chdir("../.."); err != nil {
		log.Fatal(err)
	}
	m.Run()
}

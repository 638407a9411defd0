package workload

import (
	"slices"
	"strings"
)

// markEdge stands before and after the name in a SecretMark. No argument of a program can hold it.
const markEdge = "\x00"

// SecretMark stands for the value of a secret in the words of a command. Records of a Spec hold
// only the mark, and a driver calls Reveal just before the exec.
func SecretMark(name string) string { return markEdge + name + markEdge }

// HasSecretMark reports whether text holds a SecretMark.
func HasSecretMark(text string) bool { return strings.Contains(text, markEdge) }

// ReplaceMarks returns text with each SecretMark replaced by the result of with for its name.
func ReplaceMarks(text string, with func(name string) string) string {
	parts := strings.Split(text, markEdge)
	for i := 1; i < len(parts); i += 2 {
		parts[i] = with(parts[i])
	}
	return strings.Join(parts, "")
}

// Reveal returns text with the values of its marks. The mark of a secret that s lacks stays, so
// that the exec fails.
func (s Spec) Reveal(text string) string {
	return ReplaceMarks(text, func(name string) string {
		if i := slices.IndexFunc(s.Secrets, func(x Secret) bool { return x.Name == name }); i >= 0 {
			return string(s.Secrets[i].Value)
		}
		return SecretMark(name)
	})
}

// RevealAll is Reveal for the words of a command.
func (s Spec) RevealAll(words []string) []string {
	words = slices.Clone(words)
	for i := range words {
		words[i] = s.Reveal(words[i])
	}
	return words
}

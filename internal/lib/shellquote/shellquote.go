// Package shellquote quotes words for a POSIX shell.
package shellquote

import "strings"

const plain = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_./:,+@=-"

// Word returns a text that a shell reads as the one argument s. It returns s itself if s needs no quotes, and otherwise s
// in single quotes.
func Word(s string) string {
	if s != "" && s[0] != '=' && strings.Trim(s, plain) == "" { // zsh expands a leading =
		return s
	}
	return quote(s)
}

// Join returns a command line with the given words.
func Join(words ...string) string {
	quoted := make([]string, len(words))
	for i, word := range words {
		if i == 0 && strings.Contains(word, "=") { // the shell would read an assignment
			quoted[i] = quote(word)
		} else {
			quoted[i] = Word(word)
		}
	}
	return strings.Join(quoted, " ")
}

func quote(s string) string { return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'" }

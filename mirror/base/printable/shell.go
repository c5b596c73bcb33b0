package printable

import "strings"

// plainInShell has the characters that mean nothing to a POSIX shell within an argument.
const plainInShell = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_@%+=:,./-"

// Shell returns words as text for a POSIX shell's command line. It quotes only those that need it.
func Shell(words ...string) string {
	isSpecial := func(r rune) bool { return !strings.ContainsRune(plainInShell, r) }

	quoted := make([]string, len(words))
	for i, word := range words {
		if word == "" || strings.ContainsFunc(word, isSpecial) {
			word = "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
		}
		quoted[i] = word
	}
	return strings.Join(quoted, " ")
}

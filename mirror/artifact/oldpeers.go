package artifact

import "strings"

// Releases up to 7a5baca7 send no CodeHeader, so this file recognizes their errors by the wording.
// They look for the same words in our errors.

func codesOfOldPeer(err error) (codes string) {
	if strings.Contains(err.Error(), "the path leads to another repository, which has no such module or version") {
		codes += " elsewhere"
	}
	if strings.Contains(err.Error(), "no module zip can hold the files of this version") {
		codes += " no-zip"
	}
	return codes
}

// CutRequestID removes the line with which every release ends an error response to a client.
// Without [CodeHeader], only this line shows that a mirror sent the error, and no load balancer.
func CutRequestID(body string) (message string, found bool) {
	message, _, found = strings.Cut(body, "\nrequest id: ")
	return message, found
}

// ModuleInOldReason returns the "path@version" of a download that an older release quarantined.
func ModuleInOldReason(reason string) string {
	first, _, _ := strings.Cut(reason, " ")
	return first
}

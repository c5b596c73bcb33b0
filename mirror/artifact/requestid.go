package artifact

import "strings"

// CutRequestID removes the line with which a mirror ends an error response to a client.
// Without [CodeHeader], only this line shows that a mirror sent the error, and no load balancer.
func CutRequestID(body string) (message string, found bool) {
	message, _, found = strings.Cut(body, "\nrequest id: ")
	return message, found
}

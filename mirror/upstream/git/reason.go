package git

import (
	"bufio"
	"fmt"
	"html"
	"io"
	"mime"
	"net/http"
	"regexp"
	"strings"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/credential"
	"modmirror/mirror/base/printable"
	"modmirror/mirror/base/retry"
)

const (
	maxReasonBody = 1 << 10 // how much of a response is searched for the host's reason
	maxReason     = 160     // the go command prints only the start of an error
)

// hasReason reports whether a response is a refusal in plain text, as git hosts send to git.
func hasReason(resp *http.Response) bool {
	isRefusal := resp.StatusCode >= http.StatusBadRequest && resp.StatusCode < http.StatusInternalServerError
	return isRefusal && hasType(resp, "text/plain")
}

func hasType(resp *http.Response, want string) bool {
	got, _, _ := mime.ParseMediaType(resp.Header.Get("Content-Type"))
	return got == want
}

// closeKeepingReason closes the body of a response. The start of a refusal or web page stays readable.
func closeKeepingReason(resp *http.Response) {
	var start []byte
	if hasReason(resp) || hasType(resp, "text/html") {
		start, _ = io.ReadAll(io.LimitReader(resp.Body, maxReasonBody)) // a truncated reason is still useful
	}
	resp.Body.Close()
	resp.Body = io.NopCloser(strings.NewReader(string(start)))
}

// reasonOf returns the first line of a refusal, without private names and parts of the credential.
// It returns "" if the response says no more than its status. The body stays readable, but the caller
// must close the original one.
func (r *remote) reasonOf(resp *http.Response, login credential.Login) string {
	if !hasReason(resp) {
		return ""
	}

	rest := bufio.NewReaderSize(resp.Body, maxReasonBody)
	resp.Body = io.NopCloser(rest)
	body, _ := rest.Peek(maxReasonBody)

	line, _, _ := strings.Cut(strings.TrimSpace(string(body)), "\n")
	if strings.EqualFold(line, http.StatusText(resp.StatusCode)) {
		return ""
	}
	return r.withoutSecrets(line, login)
}

var pageTitle = regexp.MustCompile(`(?i)<title>([^<]*)<`)

// webPageError returns the error for a page, such as a maintenance notice, in place of the repository.
func (r *remote) webPageError(resp *http.Response, login credential.Login) error {
	message := "the host responds with a web page instead of the repository"
	start, _ := io.ReadAll(resp.Body) // the probe has kept it in memory
	if title := pageTitle.FindSubmatch(start); title != nil {
		message = withReason(message, r.withoutSecrets(html.UnescapeString(string(title[1])), login))
	}
	return retry.Mark(declinedError{fmt.Errorf("%s: %s: %w", r.name, message, artifact.ErrUnavailable)})
}

func (r *remote) withoutSecrets(line string, login credential.Login) string {
	if login.AppearsIn(line) {
		return ""
	}

	const minPart = 4 // hosts identify a token by its first or last characters
	line = element.ReplaceAllStringFunc(line, func(word string) string {
		if len(word) >= minPart && strings.Contains(login.Secret()+" "+login.ForGit(), word) {
			return "(secret)"
		}
		return word
	})
	return printable.Clip(r.conceal(line), maxReason)
}

// withReason appends the host's reason, if there is one, to a message.
func withReason(message, reason string) string {
	if reason == "" {
		return message
	}
	return message + ": " + reason
}

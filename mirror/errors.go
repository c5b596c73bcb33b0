package mirror

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/toolchain"
	"modmirror/mirror/base/report/trace"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/fetch/resolve"
	"modmirror/mirror/guard"
)

var (
	errMethod       = errors.New("method not allowed")
	errPrecondition = errors.New("the ETag of the file does not match If-Match")
)

// StatusOf is the one place that turns an error into an HTTP status. It checks for "not found"
// last. A 404 makes the go command try its next proxy, so an error that also has another cause must
// not be reported as 404.
func StatusOf(err error) int {
	switch {
	case err == nil:
		return http.StatusOK
	case errors.Is(err, errMethod):
		return http.StatusMethodNotAllowed
	case errors.Is(err, errPrecondition):
		return http.StatusPreconditionFailed
	case errors.Is(err, artifact.ErrUploadTooLarge):
		return http.StatusRequestEntityTooLarge
	case errors.As(err, new(*artifact.UploadConflictError)):
		return http.StatusConflict
	case errors.Is(err, artifact.ErrBadRequest):
		return http.StatusBadRequest
	case errors.Is(err, artifact.ErrLogin) && retry.In(err) > 0:
		// The client has sent too many wrong credentials, and must wait before it tries again.
		return http.StatusTooManyRequests
	case errors.Is(err, artifact.ErrLogin):
		return http.StatusUnauthorized
	case errors.Is(err, artifact.ErrPolicy),
		errors.Is(err, artifact.ErrVerification), errors.Is(err, artifact.ErrConflict):
		return http.StatusForbidden
	case errors.Is(err, artifact.ErrMalformed):
		return http.StatusBadGateway
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, os.ErrDeadlineExceeded):
		return http.StatusGatewayTimeout
	case errors.Is(err, artifact.ErrUnavailable), errors.Is(err, artifact.ErrUnrecorded),
		errors.Is(err, artifact.ErrCommitRefused), errors.Is(err, artifact.ErrStale),
		errors.Is(err, artifact.ErrDamaged), errors.Is(err, context.Canceled):
		return http.StatusServiceUnavailable
	case errors.Is(err, fs.ErrNotExist):
		return http.StatusNotFound
	}
	return http.StatusInternalServerError
}

// Reason returns the error message to send to a client. For an internal error (500) it omits the
// details, which appear only in the log.
func Reason(err error) string {
	if refusal, ok := errors.AsType[*artifact.PolicyError](err); ok {
		return refusal.Explain()
	}
	if removed, ok := errors.AsType[*artifact.RemovedError](err); ok {
		// An operator wrote this text for clients, so it is sent unchanged, including any URLs.
		return removed.Error()
	}
	if text := centreMessage(err); text != "" {
		return text
	}
	if StatusOf(err) == http.StatusInternalServerError {
		return "internal error"
	}
	return artifact.PublicText(artifact.WithText(err, nameModuleOnce(err.Error())), artifact.MaxReason)
}

// moduleLabel matches a part of a message that only names a module, such as "example.com/m@v1.0.0
// zip". Its groups are the path, the version and the requested file.
var moduleLabel = regexp.MustCompile(
	`^(?:module )?([a-z0-9-]+\.[\w.~/-]+)(@\S+)?(?: (info|mod|zip|list|@?latest))?$`)

// nameModuleOnce removes the repetitions of a module's name from a message. The source and each node
// on the way add that name, and their errors arrive as text.
func nameModuleOnce(message string) string {
	var kept []string
	var path, version, file string
	for part := range strings.SplitSeq(message, ": ") {
		label := moduleLabel.FindStringSubmatch(part)
		switch {
		case label == nil:
			kept = append(kept, part)
		case label[1] != path, label[2] != "" && label[2] != version:
			path, version, file = label[1], label[2], label[3]
			kept = append(kept, part)
		case label[3] != "" && label[3] != file:
			file = label[3]
			kept = append(kept, file)
		}
	}
	return strings.Join(kept, ": ")
}

// centreMessage returns the original message if err is a refusal by the central mirror on which
// this node depends. Otherwise it returns "".
func centreMessage(err error) string {
	var e interface{ Verbatim() string }
	if !errors.As(err, &e) {
		return ""
	}
	return e.Verbatim()
}

// advice maps an HTTP status to the hint that is appended to the error message.
var advice = map[int]string{
	http.StatusForbidden:           "not served by this mirror; contact its operator\n",
	http.StatusInternalServerError: "contact the operator of this mirror\n",
	http.StatusBadGateway:          "try again, or contact the operator of this mirror\n",
	http.StatusServiceUnavailable:  "try again later\n",
	http.StatusGatewayTimeout:      "try again later\n",
}

// hasOwnAdvice reports whether the text of err already tells the client what to do.
func hasOwnAdvice(err error) bool {
	return errors.Is(err, guard.ErrPrivate) || errors.As(err, new(*guard.AccessError)) ||
		errors.As(err, new(*artifact.PolicyError)) || errors.Is(err, resolve.ErrTagMoved) ||
		errors.Is(err, artifact.ErrInvalidMod) || centreMessage(err) != ""
}

// absentCacheControl returns the Cache-Control header for a 404 that this mirror caches for ttl.
// Downstream caches may keep it for MaxNegativeTTL minus ttl, but at most 30s, so that a new
// version becomes visible within a minute.
func absentCacheControl(ttl time.Duration) []string {
	if left := min(resolve.MaxNegativeTTL-ttl, 30*time.Second) / time.Second; left > 0 {
		return []string{fmt.Sprintf("public, max-age=%d", left)}
	}
	return noStore
}

// SendError sends an error response in the mirror's usual format. It is for handlers that do not
// use [Mirror.Wrap].
func (m *Mirror) SendError(w http.ResponseWriter, r *http.Request, err error) {
	// A policy error already says what to do. Wrapping it suppresses the generic advice.
	if errors.Is(err, artifact.ErrPolicy) {
		err = &guard.AccessError{Err: err}
	}
	origin := trace.ReadOrigin(r.Header)
	m.writeError(w, r, origin.ID, err)

	if isRejectedToken(r, err) {
		rejected := &response{status: StatusOf(err), class: classPage, outcome: artifact.OutcomeRefused, err: err}
		rejected.origin = origin
		m.logRequest(rejected, r, 0, nil)
	}
}

// reasonWithRemedies is like [Reason], but adds the ways around a refused or removed version. It
// omits those that would make the text and its advice too long for the go command to print.
func (m *Mirror) reasonWithRemedies(r *http.Request, err error, advice string) string {
	if e, ok := errors.AsType[*artifact.PolicyError](err); ok && artifact.IsCanonical(e.Module) {
		return explainRefusal(r, e, m.remedies(r, e.Module, "details and waiver: "))
	}

	// This size limit, in bytes, leaves space for the request id that follows.
	const maxRemovalText = 590
	text := Reason(err)
	if e, ok := errors.AsType[*artifact.RemovedError](err); ok {
		for _, line := range m.remedies(r, e.Module, "details: ") {
			if len(text)+len(line)+len(advice) < maxRemovalText {
				text += "\n" + line
			}
		}
	}
	return text
}

// explainRefusal adds the go get command for the newest allowed version to the remedies, if it displaces
// none of them. "go get -u" is no way out, because it first loads the version that go.mod has.
func explainRefusal(r *http.Request, e *artifact.PolicyError, remedies []string) string {
	req, err := artifact.ParseRequest(r.URL.EscapedPath())
	if err != nil || e.Newest == "" || req.Module.Path == toolchain.Path {
		return e.Explain(remedies...)
	}

	command := "run: go get " + req.Module.Path + "@" + e.Newest
	lines := append(slices.Clone(remedies), command)
	if last := len(remedies) - 1; last >= 0 && strings.HasPrefix(remedies[last], excludeAdvice) {
		// The go command shows no further line.
		lines = append(lines[:last], command+" or, "+remedies[last])
	}

	if text := e.Explain(lines...); strings.Contains(text, command) {
		return text
	}
	return e.Explain(remedies...)
}

const excludeAdvice = "if you do not build it: go mod edit -exclude="

// remedies returns a link to the page about a refused version, and advice for "go list -m all". That
// command requests the info of versions that no build needs, and "go mod tidy" undoes their upgrade.
func (m *Mirror) remedies(r *http.Request, refused module.Version, linkLabel string) (lines []string) {
	if link := m.config.RefusalLink; link != nil {
		lines = append(lines, linkLabel+link(r, refused))
	}

	req, err := artifact.ParseRequest(r.URL.EscapedPath())
	if err == nil && req.Kind == artifact.Info && r.Header[artifact.QueryHeader] == nil {
		lines = append(lines, excludeAdvice+req.Module.String())
	}
	return lines
}

// writeError answers with the reason, any advice, and the request id, one per line. The go command
// shows up to 8 lines and 648 bytes of plain text. A mirror that fetches from this one reads only
// the first line.
func (m *Mirror) writeError(w http.ResponseWriter, r *http.Request, id string, err error) {
	status := StatusOf(err)

	remedy := advice[status]
	if contact := m.guard.Contact(); contact != "" && status == http.StatusForbidden {
		remedy = "contact: " + contact + "\n"
	}
	if hasOwnAdvice(err) {
		remedy = ""
	}
	if branch, ok := errors.AsType[*resolve.BranchError](err); ok {
		remedy = branch.Advice + "\n"
	}
	if stored, ok := errors.AsType[*storedVersionError](err); ok {
		remedy = stored.advice
	}
	if status == http.StatusUnauthorized && m.config.LoginAdvice != nil {
		remedy = m.config.LoginAdvice(r) + "\n"
	}

	a := newAnswer([]byte(m.reasonWithRemedies(r, err, remedy)+"\n"+remedy+"request id: "+id+"\n"), typeText, noStore)
	switch {
	case errors.Is(err, artifact.ErrStaleNotFound) && status == http.StatusNotFound:
		w.Header().Set(artifact.StaleHeader, "true")
	case status == http.StatusNotFound && errors.As(err, new(*resolve.CacheableError)):
		a.cacheControl = m.notFoundCacheControl
	case status == http.StatusMethodNotAllowed:
		w.Header().Set("Allow", "GET, HEAD")
	case status == http.StatusForbidden && !errors.As(err, new(*guard.AccessError)) && !errors.Is(err, guard.ErrPrivate):
		err = contentRefusal(err) // so that a follower does not blame its token
	case status == http.StatusUnauthorized:
		w.Header().Set("WWW-Authenticate", `Basic realm="modmirror", charset="UTF-8"`)
	case status >= http.StatusBadGateway, status == http.StatusTooManyRequests:
		retry.SetHeaders(w.Header(), err)
	}

	w.Header().Set(artifact.CodeHeader, artifact.CodesOf(err))
	a.write(w, r, status)
}

// contentRefusal returns the error whose codes describe the refusal of a module, version or query.
func contentRefusal(err error) error {
	if guard.IsRemoval(err) {
		return artifact.ErrRemoved
	}
	return artifact.ErrContentRefused
}

package gcs

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"modmirror/mirror/store/bucket/rest"
)

var errWrongServer = rest.Final(errors.New("the response is not from Google Cloud Storage; check --bucket-endpoint"))

// apiError is a response with a status other than 2xx.
type apiError struct {
	status          int
	header          http.Header
	reason, message string
	isMissing       bool // the bucket exists, and the object does not
}

func (e *apiError) Error() string { return fmt.Sprintf("%d %s", e.status, e.message) }

// readError parses an error response. That of a download is plain text, and all others are JSON.
func readError(resp *http.Response) *apiError {
	var document struct {
		Error struct {
			Message string
			Errors  []struct{ Reason string }
		}
	}
	body, _ := io.ReadAll(io.LimitReader(resp.Body, 64<<10)) // the status alone is enough
	_ = json.Unmarshal(body, &document)

	message := cmp.Or(document.Error.Message, strings.TrimSpace(string(body)), http.StatusText(resp.StatusCode))
	e := &apiError{status: resp.StatusCode, header: resp.Header, message: strings.TrimSuffix(message, ".")}
	e.isMissing = e.status == http.StatusNotFound && strings.HasPrefix(message, "No such object")
	if all := document.Error.Errors; len(all) > 0 {
		e.reason = all[0].Reason
	}
	return e
}

func (d *driver) Explain(operation string, err error) rest.Failure {
	e, ok := errors.AsType[*apiError](err)
	if !ok {
		return rest.Failure{}
	}

	f := rest.Failure{Status: e.status, IsMissing: e.isMissing}
	source := d.keys.Source
	switch {
	case e.status == http.StatusPreconditionFailed: // an organization policy causes this status too
		f.IsTaken = e.reason != "orgPolicyConstraintFailed"
	case e.status == http.StatusTooManyRequests && !rest.ReadsObject(operation):
		f.Wait = 1100 * time.Millisecond // Google allows one write a second to an object
	case e.status == http.StatusNotFound && !e.isMissing:
		f.Advice = "create the bucket (gcloud storage buckets create), or check its name and --bucket-endpoint"
	case e.status == http.StatusUnauthorized:
		f.Advice = fmt.Sprintf("the credential is from %s: %s", source.Name, source.Advice)
	case e.reason == "retentionPolicyNotMet" || e.reason == "objectUnderActiveHold":
		f.Advice = "use a bucket without a retention policy or holds, because the mirror deletes and replaces objects"
	case e.status == http.StatusForbidden:
		f.Advice = "grant roles/storage.objectUser (to read only: objectViewer) on the bucket to the identity from " +
			source.Name
		if source.Name == metadataSource {
			f.Advice += "; a VM also needs the access scope cloud-platform"
		}
	}
	return f
}

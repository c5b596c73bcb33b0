package gcs

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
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
	isJSON          bool // the response has the error format of the API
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
	e.isJSON = document.Error.Message != ""
	e.isMissing = e.status == http.StatusNotFound && strings.HasPrefix(message, "No such object")
	if all := document.Error.Errors; len(all) > 0 {
		e.reason = all[0].Reason
	}
	return e
}

// kind never returns [rest.Archived], because all of Google's storage classes are online.
func (e *apiError) kind() rest.Kind {
	switch {
	case e.isMissing:
		return rest.Missing
	case e.status == http.StatusNotFound && e.isJSON: // any other 404 may come from a proxy
		return rest.NoBucket
	case e.status == http.StatusPreconditionFailed && e.reason != "orgPolicyConstraintFailed":
		return rest.Taken
	}
	return rest.KindOf(e.status)
}

// mentions reports whether the response has one of the phrases. That of a download has no reason.
func (e *apiError) mentions(phrases ...string) bool {
	return slices.ContainsFunc(phrases, func(p string) bool { return e.reason == p || strings.Contains(e.message, p) })
}

func (d *driver) Explain(operation string, err error) rest.Failure {
	e, ok := errors.AsType[*apiError](err)
	if !ok {
		return rest.Failure{}
	}

	f := rest.Failure{Kind: e.kind()}
	source := d.keys.Source
	switch {
	case e.status == http.StatusTooManyRequests && !rest.ReadsObject(operation):
		f.Wait = 1100 * time.Millisecond // Google allows one write a second to an object
	case e.status == http.StatusNotFound && !e.isMissing:
		f.Advice = "create the bucket (gcloud storage buckets create), or check its name and --bucket-endpoint"
	case e.status == http.StatusUnauthorized:
		f.Advice = fmt.Sprintf("the credential is from %s: %s", source.Name, source.Advice)
	case e.reason == "retentionPolicyNotMet" || e.reason == "objectUnderActiveHold":
		f.Advice = "use a bucket without a retention policy or holds, because the mirror deletes and replaces objects"
	case e.status == http.StatusForbidden && e.mentions("accountDisabled", "billing account"):
		f.Advice = "enable billing for the bucket's project"
	case e.status == http.StatusForbidden && e.mentions("vpcServiceControls", "organization's policy"):
		f.Advice = "allow this machine and its identity in the perimeter of VPC Service Controls"
	case e.status == http.StatusForbidden:
		f.Advice = "grant roles/storage.objectUser (to read only: objectViewer) on the bucket to the identity from " +
			source.Name
		if source.Name == metadataSource {
			f.Advice += "; a VM also needs the access scope cloud-platform"
		}
	}
	return f
}

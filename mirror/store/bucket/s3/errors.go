package s3

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"

	"github.com/minio/minio-go/v7"

	"modmirror/mirror/base/printable"
	"modmirror/mirror/store/bucket/rest"
)

func (d *driver) Explain(operation string, err error) rest.Failure {
	resp := minio.ToErrorResponse(err)
	f := rest.Failure{
		Status:      resp.StatusCode,
		Advice:      d.advice(operation, resp),
		IsMissing:   resp.StatusCode == http.StatusNotFound && resp.Code == minio.NoSuchKey,
		IsTaken:     resp.StatusCode == http.StatusPreconditionFailed,
		IsDenied:    isAuthError(resp),
		IsTransient: isTransient(resp),
	}
	if resp.Code != "" {
		f.Text = resp.Code + ": " + strings.TrimSuffix(err.Error(), ".")
	}
	return f
}

// isAuthError reports whether the server rejected the credentials or denied access.
func isAuthError(resp minio.ErrorResponse) bool {
	switch resp.Code {
	case "ExpiredToken", "InvalidToken", "TokenRefreshRequired": // sent with status 400
		return true
	}
	return resp.StatusCode == http.StatusForbidden || resp.StatusCode == http.StatusUnauthorized
}

// isTransient reports whether a response is one of the transient errors that are special to S3.
func isTransient(resp minio.ErrorResponse) bool {
	switch resp.Code {
	case "RequestTimeout", "SlowDown", "InternalError":
		return true
	}
	return resp.StatusCode == http.StatusConflict // a concurrent conditional write to the same object
}

// isIncompatible reports whether a request to list objects failed because the server does not use
// Amazon's request or response format.
func isIncompatible(err error) bool {
	switch resp := minio.ToErrorResponse(err); resp.StatusCode {
	case 0:
		_, network := errors.AsType[net.Error](err)
		transferFailed := network || errors.Is(err, rest.ErrStalled) || errors.Is(err, io.ErrUnexpectedEOF)
		return err != nil && !transferFailed // a response arrived, but could not be parsed
	case http.StatusBadRequest, http.StatusMethodNotAllowed:
		return !isAuthError(resp) && !isTransient(resp)
	}
	return false
}

// advice returns the remedy for an error response, or "".
func (d *driver) advice(operation string, resp minio.ErrorResponse) string {
	switch {
	case resp.Region != "" && resp.Region != d.region && resp.StatusCode < 500:
		expected := printable.Truncate(printable.Text(resp.Region), 40)
		return fmt.Sprintf("the server expects --bucket-region %s, not %s", expected, d.region)
	case resp.Code == minio.NoSuchBucket:
		return "create the bucket, or check the endpoint"
	case resp.Code == "RequestTimeTooSkewed":
		return "check the clock of this machine"
	case resp.Code == minio.AccessDenied && rest.ReadsObject(operation):
		return "the keys are from " + d.keySource + "; without s3:ListBucket, a missing object also causes this error"
	case isAuthError(resp):
		return "the keys are from " + d.keySource
	}
	return ""
}

// rejectNonS3 returns an error for a 404 from something other than an S3 server, such as a proxy.
// minio-go would take it for a missing object.
func rejectNonS3(resp *http.Response) error {
	if resp.StatusCode != http.StatusNotFound || resp.Request.Method == http.MethodHead {
		return nil
	}

	body, err := io.ReadAll(resp.Body)
	resp.Body.Close()
	resp.Body = io.NopCloser(bytes.NewReader(body))
	if err == nil && !bytes.Contains(body, []byte("<Code>")) {
		return rest.Final(errors.New("the response is 404, but not from an S3 server; check the endpoint"))
	}
	return err
}

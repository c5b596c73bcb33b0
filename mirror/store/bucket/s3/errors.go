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
	f := rest.Failure{Kind: kindOf(resp), Advice: d.advice(operation, resp)}
	if resp.Code != "" {
		f.Text = resp.Code + ": " + strings.TrimSuffix(err.Error(), ".")
	}
	return f
}

func kindOf(resp minio.ErrorResponse) rest.Kind {
	switch resp.Code {
	case minio.NoSuchBucket:
		return rest.NoBucket
	case "InvalidObjectState":
		return rest.Archived
	case "ExpiredToken", "InvalidToken", "TokenRefreshRequired": // sent with status 400
		return rest.Denied
	case "RequestTimeout", "SlowDown", "InternalError":
		return rest.Busy
	}

	switch {
	case resp.StatusCode == http.StatusNotFound && resp.Code == minio.NoSuchKey:
		return rest.Missing
	case resp.StatusCode == http.StatusPreconditionFailed:
		return rest.Taken
	case resp.StatusCode == http.StatusConflict: // a concurrent conditional write to the same object
		return rest.Busy
	}
	return rest.KindOf(resp.StatusCode)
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
		return kindOf(resp) == rest.Refused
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
	case kindOf(resp) == rest.Archived:
		return "move the archived object to a storage class with immediate access, and remove the lifecycle rule that archives objects"
	case kindOf(resp) == rest.Denied:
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

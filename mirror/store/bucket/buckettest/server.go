package buckettest

import (
	"bytes"
	"encoding/xml"
	"errors"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"modmirror/mirror/store/bucket"
)

// Serve runs an S3 server for m on a loopback address until the test ends. It returns the
// environment variables that a process needs to connect, as NAME=VALUE.
func Serve(t testing.TB, m *Memory) (env []string) {
	server := httptest.NewServer(&Handler{Memory: m})
	t.Cleanup(server.Close)
	return Env(server.URL, "test-access-key", "test-secret-key")
}

// Env returns the environment variables for connecting to an S3 endpoint with static credentials,
// as NAME=VALUE.
func Env(endpoint, accessKey, secretKey string) []string {
	return []string{
		"AWS_ENDPOINT_URL_S3=" + endpoint, "AWS_REGION=us-east-1", "AWS_EC2_METADATA_DISABLED=true",
		"AWS_ACCESS_KEY_ID=" + accessKey, "AWS_SECRET_ACCESS_KEY=" + secretKey,
	}
}

// Handler implements the subset of S3 that package s3 uses, except multipart uploads. It accepts
// any credentials and any bucket name. Object keys map directly to names in Memory. The client
// retries failed requests, so a [Fault] may see the same request three times.
type Handler struct {
	Memory *Memory

	writers sync.Map // the writerHeader value of each created object, by name
}

const (
	// writerHeader carries the random id by which a client recognizes an object that it created.
	writerHeader = "X-Amz-Meta-Modmirror-Write"
	pageSize     = 1000
)

func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	_, name, _ := strings.Cut(r.URL.Path[1:], "/")
	var err error
	switch {
	case r.Method == http.MethodPost:
		WriteError(w, http.StatusNotImplemented, "NotImplemented", "this server takes no object in parts")
	case name == "" && r.URL.Query().Has("versions"):
		err = h.versions(w, r)
	case name == "":
		err = h.list(w, r)
	case r.Method == http.MethodPut:
		err = h.put(r, name)
	case r.Method == http.MethodDelete:
		err = h.Memory.Delete(r.Context(), name)
		if err == nil {
			w.WriteHeader(http.StatusNoContent)
		}
	default:
		err = h.get(w, r, name)
	}

	switch {
	case errors.Is(err, fs.ErrNotExist):
		WriteError(w, http.StatusNotFound, "NoSuchKey", err.Error())
	case errors.Is(err, bucket.ErrExists):
		WriteError(w, http.StatusPreconditionFailed, "PreconditionFailed", err.Error())
	case errors.Is(err, bucket.ErrArchived):
		WriteError(w, http.StatusForbidden, "InvalidObjectState", err.Error())
	case errors.Is(err, fs.ErrPermission):
		WriteError(w, http.StatusForbidden, "AccessDenied", err.Error())
	case err != nil:
		WriteError(w, http.StatusInternalServerError, "InternalError", err.Error())
	}
}

// WriteError writes an error response in S3's XML format.
func WriteError(w http.ResponseWriter, status int, code, message string) {
	type Error struct{ Code, Message string }
	w.WriteHeader(status)
	_ = xml.NewEncoder(w).Encode(Error{Code: code, Message: message})
}

func (h *Handler) put(r *http.Request, name string) error {
	if r.Header.Get("If-None-Match") != "*" {
		return h.Memory.Put(r.Context(), name, r.Body, r.ContentLength)
	}

	data, err := io.ReadAll(r.Body)
	if err != nil {
		return err
	}

	_, findErr := h.Memory.find(name)
	wasAbsent := findErr != nil
	err = h.Memory.Create(r.Context(), name, data)
	created := err == nil || (err == ErrAnswerLost && wasAbsent)
	if created {
		h.writers.Store(name, r.Header.Get(writerHeader))
	}
	return err
}

// read returns an object. It calls [Memory.Stat] for HEAD and range requests, and [Memory.Get] for
// all others.
func (h *Handler) read(r *http.Request, name string) ([]byte, bucket.Object, error) {
	if r.Method == http.MethodHead || r.Header.Get("Range") != "" {
		o, err := h.Memory.Stat(r.Context(), name)
		return h.Memory.Bytes(name), o, err
	}

	body, o, err := h.Memory.Get(r.Context(), name)
	if err != nil {
		return nil, o, err
	}
	data, err := io.ReadAll(body)
	return data, o, err
}

func (h *Handler) get(w http.ResponseWriter, r *http.Request, name string) error {
	data, o, err := h.read(r, name)
	if err != nil {
		return err
	}

	if writer, ok := h.writers.Load(name); ok {
		w.Header().Set(writerHeader, writer.(string))
	}
	http.ServeContent(w, r, "", o.Written, bytes.NewReader(data))
	return nil
}

type listEntry struct {
	Key          string
	Size         int64
	LastModified time.Time
	StorageClass string `xml:",omitempty"`
}

func (h *Handler) list(w io.Writer, r *http.Request) error {
	type ListBucketResult struct {
		Contents              []listEntry
		IsTruncated           bool
		NextContinuationToken string
	}

	var page ListBucketResult
	q := r.URL.Query()
	after := max(q.Get("start-after"), q.Get("continuation-token"))
	for o, err := range h.Memory.List(r.Context(), q.Get("prefix"), after) {
		if err != nil {
			return err
		}
		if len(page.Contents) == pageSize {
			page.IsTruncated = true
			page.NextContinuationToken = page.Contents[pageSize-1].Key
			break
		}

		entry := listEntry{Key: o.Name, Size: o.Size, LastModified: o.Written.UTC()}
		if o.Archived {
			entry.StorageClass = "GLACIER"
		}
		page.Contents = append(page.Contents, entry)
	}
	return xml.NewEncoder(w).Encode(page)
}

func (h *Handler) versions(w io.Writer, r *http.Request) error {
	type ListVersionsResult struct{ Version []listEntry }
	var page ListVersionsResult
	name := r.URL.Query().Get("prefix")
	n, err := h.Memory.Versions(r.Context(), name)
	if err != nil {
		return err
	}

	for range n {
		page.Version = append(page.Version, listEntry{Key: name})
	}
	return xml.NewEncoder(w).Encode(page)
}

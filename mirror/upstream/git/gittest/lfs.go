package gittest

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"path"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// LFSStorage is the host of the links that [LFS] names by default.
const LFSStorage = "storage.example.test"

// LFSSignature is the secret in the query of those links.
const LFSSignature = "s1gnature"

// LFS is the Git LFS server of all repositories of a [Host]. It follows docs/api of git-lfs.
type LFS struct {
	// Link returns the URL and the headers for an object. Tests may replace it before the first request.
	Link func(oid string) (href string, header map[string]string)

	NoSSH bool // the ssh server lacks git-lfs-authenticate

	Batches atomic.Int32 // counts the requests to the batch API

	objects sync.Map // the content, by OID
}

func newLFS() *LFS {
	return &LFS{Link: func(oid string) (string, map[string]string) {
		return "https://" + LFSStorage + "/lfs/" + oid + "?signature=" + LFSSignature, nil
	}}
}

// Pointer returns the text that stands in git for a file with this content.
func Pointer(content string) string {
	return fmt.Sprintf("version https://git-lfs.github.com/spec/v1\noid sha256:%s\nsize %d\n", oidOf(content), len(content))
}

func oidOf(content string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(content))) }

// Add stores an object, and returns its pointer.
func (l *LFS) Add(content string) string {
	l.objects.Store(oidOf(content), content)
	return Pointer(content)
}

// ServeObject serves the object that the last element of the path names, to any client.
func (l *LFS) ServeObject(w http.ResponseWriter, r *http.Request) {
	content, ok := l.objects.Load(path.Base(r.URL.Path))
	if !ok {
		http.NotFound(w, r)
		return
	}
	http.ServeContent(w, r, "", time.Time{}, strings.NewReader(content.(string)))
}

// serveSigned is object storage. Like S3, it refuses a request that has a second credential.
func (l *LFS) serveSigned(w http.ResponseWriter, r *http.Request) {
	if r.URL.Query().Get("signature") != LFSSignature || r.Header.Get("Authorization") != "" {
		http.Error(w, "<Error>"+r.URL.String()+"</Error>", http.StatusBadRequest)
		return
	}
	l.ServeObject(w, r)
}

func (l *LFS) serveBatch(w http.ResponseWriter, r *http.Request) {
	const mediaType, maxObjects = "application/vnd.git-lfs+json", 100
	l.Batches.Add(1)

	var request struct {
		Operation string
		Objects   []struct {
			OID  string
			Size int64
		}
	}
	err := json.NewDecoder(r.Body).Decode(&request)
	switch {
	case r.Header.Get("Accept") != mediaType:
		w.WriteHeader(http.StatusNotAcceptable)
		return
	case err != nil, r.Method != http.MethodPost, request.Operation != "download":
		w.WriteHeader(http.StatusUnprocessableEntity)
		return
	case len(request.Objects) > maxObjects:
		w.WriteHeader(http.StatusRequestEntityTooLarge)
		return
	}

	type object = map[string]any
	var objects []object
	for _, o := range request.Objects {
		result := object{"oid": o.OID, "size": o.Size}
		if _, ok := l.objects.Load(o.OID); ok {
			href, header := l.Link(o.OID)
			result["actions"] = object{"download": object{"href": href, "header": header}}
		} else {
			result["error"] = object{"code": http.StatusNotFound, "message": "Object does not exist"}
		}
		objects = append(objects, result)
	}

	w.Header().Set("Content-Type", mediaType)
	_ = json.NewEncoder(w).Encode(object{"objects": objects}) // the client may be gone
}

// authenticateLFS is the command "git-lfs-authenticate PATH download".
func authenticateLFS(w io.Writer, args string) error {
	repo, ok := strings.CutSuffix(args, " download")
	if !ok {
		return fmt.Errorf("invalid LFS operation in %q", args)
	}

	token := base64.StdEncoding.EncodeToString([]byte("ssh:" + Password))
	return json.NewEncoder(w).Encode(map[string]any{
		"href":   "https://git.example.test" + strings.TrimSuffix(repo, ".git") + ".git/info/lfs",
		"header": map[string]string{"Authorization": "Basic " + token},
	})
}

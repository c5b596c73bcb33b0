//go:build clouds

package clouds

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"mime/multipart"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"modmirror/mirror/store/bucket"
	"modmirror/mirror/store/bucket/buckettest"
)

func TestEveryDiskIsLost(t *testing.T) {
	eachCloud(t, func(t *testing.T, c *cloud) {
		s := newSite(t, 3)
		s.start(c.nodeFlags()...)
		laptop := s.Laptop(s.Nodes[0].URL, nil)
		old := s.buildNew(laptop, "old")
		s.WaitBucket()
		s.buildNew(laptop, "last") // the backup may lack this commit, but the client's head has its record

		s.loseDisks(c)
		s.wantStored(old)
		s.buildNew(laptop, "new")

		s.WaitBucket()
		drill := s.MustRun(c.flags("restore", c.address.String(), "--sumdb", s.DB.Key(), "--check")...)
		s.WantContains(drill, "the backup is good")
		s.WantResponse(s.Nodes[0].Process, "/metrics", http.StatusOK, `modmirror_bucket_requests_total{operation="get"`)
	})
}

// The flags describe the new bucket, so the node reaches the old one by its cloud's variables.
func TestMoveToAnotherCloud(t *testing.T) {
	t.Parallel()
	s, from, to := newSite(t, 1), newCloud(t, bucket.Azure), newCloud(t, bucket.Google)
	n := s.Nodes[0]
	s.start(from.nodeFlags()...)
	laptop := s.Laptop(n.URL, nil)
	old := s.buildNew(laptop, "old")
	s.WaitBucket()
	s.waitEvicted(n)
	s.MustStop(n.Process)

	s.Vault.Down(true)
	n.Env = []string{"AZURE_STORAGE_CONNECTION_STRING=AccountKey=" + accountKey + ";BlobEndpoint=" + from.endpoint}
	s.start(to.nodeFlags()...)
	s.WaitBucket()
	s.wantStored(old)
	s.buildNew(laptop, "moved")
	s.WaitBucket()

	n.Env = nil
	s.loseDisks(to)
	s.wantStored(old)
	s.buildNew(laptop, "new")
}

func TestChangeFromS3ToGSLosesNothing(t *testing.T) {
	t.Parallel()
	for name, keepsKeys := range map[string]bool{"with the HMAC key": true, "without it": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, c, objects := newSite(t, 1), newCloud(t, bucket.Google), new(buckettest.Memory)
			c.handle(serveJSON(objects))
			n := s.Nodes[0]
			n.Env = buckettest.Serve(t, objects)
			s.start("--bucket", "s3://"+c.address.Bucket+"/prod", "--cache-size", "1B")
			laptop := s.Laptop(n.URL, nil)
			old := s.buildNew(laptop, "old")
			s.WaitBucket()
			earlier := filepath.Join(s.Dir, "backup")
			s.MustRun(s.ArgsFor(n, "backup", earlier)...)
			s.waitEvicted(n)
			s.MustStop(n.Process)

			if !keepsKeys {
				n.Env = nil
			}
			s.start(c.nodeFlags()...)
			s.wantStored(old)
			s.buildNew(laptop, "changed")
			s.WaitBucket()

			settings := s.Write("node.yaml", fmt.Sprintf("{bucket: %q, bucket-endpoint: %q}", c.address, c.endpoint))
			out, _ := s.Site.RunWithExitCode("restore", earlier, "--config", settings, "--sumdb", s.DB.Key(),
				"--data-dir", filepath.Join(s.Dir, "older"))
			s.WantContains(out, "not the newest source: "+c.address.String())

			s.loseDisks(c)
			s.wantStored(old)
			s.buildNew(laptop, "new")
		})
	}
}

// serveJSON serves a store with Google's JSON API. The emulator cannot also serve a bucket as S3.
func serveJSON(store bucket.Store) http.HandlerFunc {
	type object = map[string]any
	describe := func(o bucket.Object) object {
		return object{"kind": "storage#object", "name": o.Name, "size": fmt.Sprint(o.Size), "timeCreated": o.Written}
	}

	return func(w http.ResponseWriter, r *http.Request) {
		ctx, query := context.Background(), r.URL.Query()
		_, name, _ := strings.Cut(r.URL.Path, "/o/")
		o, err := store.Stat(ctx, name)
		response := describe(o)

		switch {
		case r.Method == http.MethodPost:
			_, boundary, _ := strings.Cut(r.Header.Get("Content-Type"), "boundary=")
			parts := multipart.NewReader(r.Body, boundary)
			check(json.NewDecoder(must(parts.NextPart())).Decode(&o))
			if data := must(io.ReadAll(must(parts.NextPart()))); query.Has("ifGenerationMatch") {
				err = store.Create(ctx, o.Name, data)
			} else {
				err = store.Put(ctx, o.Name, bytes.NewReader(data), int64(len(data)))
			}
		case r.Method == http.MethodDelete:
			check(store.Delete(ctx, name))
		case name == "":
			var items []object
			for o := range store.List(ctx, query.Get("prefix"), query.Get("startOffset")) {
				items = append(items, describe(o))
			}
			response, err = object{"kind": "storage#objects", "items": items}, nil
		case query.Has("alt") && err == nil:
			http.ServeContent(w, r, "", o.Written, bytes.NewReader(must(bucket.Read(ctx, store, name, 1<<30))))
			return
		}

		switch {
		case errors.Is(err, bucket.ErrExists):
			w.WriteHeader(http.StatusPreconditionFailed)
		case err != nil:
			http.Error(w, "No such object", http.StatusNotFound)
		default:
			_ = json.NewEncoder(w).Encode(response)
		}
	}
}

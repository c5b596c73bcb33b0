//go:build clouds

package clouds

import (
	"bytes"
	"errors"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/blob"
	"github.com/prometheus/client_golang/prometheus/testutil"

	"modmirror/mirror/base/retry"
	"modmirror/mirror/store/bucket"
	"modmirror/mirror/store/bucket/buckettest"
	"modmirror/mirror/store/bucket/rest"
)

func TestConformance(t *testing.T) {
	eachCloud(t, func(t *testing.T, c *cloud) {
		buckettest.Conform(t, func(t *testing.T) bucket.Store {
			return newCloud(t, c.address.Service).open(rest.Config{Endpoint: c.direct, SecretKeyFile: c.keyFile})
		})
	})
}

func TestConformanceOfErrors(t *testing.T) {
	eachCloud(t, func(t *testing.T, c *cloud) {
		buckettest.ConformKinds(t, func(t *testing.T, kind error) bucket.Store {
			c := newCloud(t, c.address.Service)
			switch kind {
			case bucket.ErrNoBucket:
				c.address.Bucket = "absent"
			case bucket.ErrBusy:
				c.handle(c.refuse(503, c.pick("backendError", "ServerBusy"), "busy"))
			case fs.ErrPermission:
				c.handle(c.refuse(403, c.pick("forbidden", "AuthorizationPermissionMismatch"), "not authorized"))
			case bucket.ErrArchived:
				if !c.isAzure() {
					return nil // Google has no offline tier
				}
				check(put(t, c.store(), "a", "x"))
				c.setTier(t, "a", blob.AccessTierArchive)
			}
			return c.store()
		})
	})
}

func TestLongStreamIsUploadedInParts(t *testing.T) {
	eachCloud(t, func(t *testing.T, c *cloud) {
		store, data := c.store(), bytes.Repeat([]byte("seventeen letters"), 1<<20)
		c.script(c.emulator.ServeHTTP, c.refuse(503, "ServerBusy", "busy"))
		wantSuccess(t, "Put", store.Put(t.Context(), "a", bytes.NewBuffer(data), int64(len(data))))

		err := store.Put(t.Context(), "a", bytes.NewBuffer(data[1:]), int64(len(data)))
		if !errors.Is(err, io.ErrUnexpectedEOF) {
			t.Errorf("Put of a truncated stream: %v, want an unexpected EOF", err)
		}
		if got, err := bucket.Read(t.Context(), store, "a", 1<<30); !bytes.Equal(got, data) {
			t.Errorf("got %d other bytes and %v, want the first upload", len(got), err)
		}
	})
}

func TestDamagedUploadIsNotStored(t *testing.T) {
	eachCloud(t, func(t *testing.T, c *cloud) {
		c.script(func(w http.ResponseWriter, r *http.Request) {
			body := bytes.ReplaceAll(must(io.ReadAll(r.Body)), []byte("intact"), []byte("broken"))
			r.Body = io.NopCloser(bytes.NewReader(body))
			c.emulator.ServeHTTP(w, r)
		})
		wantFault(t, put(t, c.store(), "a", "intact"), c.pick("CRC32C", "MD5"), false)
	})
}

func TestCreateRecognizesItsOwnWrite(t *testing.T) {
	eachCloud(t, func(t *testing.T, c *cloud) {
		for _, want := range []error{nil, bucket.ErrExists} {
			c.script(func(_ http.ResponseWriter, r *http.Request) {
				c.emulator.ServeHTTP(httptest.NewRecorder(), r)
				panic(http.ErrAbortHandler)
			})
			if err := c.store().Create(t.Context(), "a", []byte("x")); !errors.Is(err, want) {
				t.Errorf("Create after a lost response: %v, want %v", err, want)
			}
		}
	})
}

func TestThrottledRequestIsRetriedAndCounted(t *testing.T) {
	eachCloud(t, func(t *testing.T, c *cloud) {
		store, throttle, minimum := c.store(), c.refuse(429, "rateLimitExceeded", "slow down"), time.Second
		if c.isAzure() {
			throttle, minimum = c.refuse(503, "ServerBusy", "busy"), 100*time.Millisecond
		}

		c.script(throttle)
		start := time.Now()
		if err := put(t, store, "a", "x"); err != nil || time.Since(start) < minimum {
			t.Errorf("Put: %v after %v, want success after at least %v", err, time.Since(start), minimum)
		}
		c.handle(throttle)
		if _, err := store.Stat(t.Context(), "a"); retry.Of(err) == nil {
			t.Errorf("Stat: %v, want a transient error", err)
		}

		wantSuccess(t, "metrics", testutil.CollectAndCompare(store, strings.NewReader(`
# HELP modmirror_bucket_requests_total Requests to the bucket, including retries.
# TYPE modmirror_bucket_requests_total counter
modmirror_bucket_requests_total{operation="put",result="ok"} 1
modmirror_bucket_requests_total{operation="put",result="throttled"} 1
modmirror_bucket_requests_total{operation="stat",result="throttled"} 3
`)))
	})
}

func TestStalledRequestEnds(t *testing.T) {
	eachCloud(t, func(t *testing.T, c *cloud) {
		c.handle(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
		_, _, err := c.open(rest.Config{SecretKeyFile: c.keyFile, Stall: time.Millisecond}).Get(t.Context(), "a")
		wantFault(t, err, rest.ErrStalled.Error(), false)
	})
}

func listError(t *testing.T, store bucket.Store, after string) (err error) {
	for _, err = range store.List(t.Context(), "", after) {
	}
	return err
}

// The continuous backup lists from its newest segment every few seconds.
func TestServerSkipsEarlierNames(t *testing.T) {
	// In this order, a start that is escaped wrongly selects other names.
	stems := []string{"a b", "a#b", "a%20b", "a%2Bb", "a&b=c", "a+b", "a/b", "a;b", "a?b", "ab", "aéb"}

	eachCloud(t, func(t *testing.T, c *cloud) {
		store := c.store()
		var names []string
		for _, stem := range stems {
			check(errors.Join(put(t, store, stem+"1", "x"), put(t, store, stem+"3", "x")))
			names = append(names, "prod/"+stem+"1", "prod/"+stem+"3")
		}

		for i, stem := range stems {
			var got []string
			start := "prod/" + stem + "2"
			err := store.Driver.List(t.Context(), "prod/", start, func(o bucket.Object) bool {
				got = append(got, o.Name)
				return true
			})
			if want := names[2*i+1:]; err != nil || !slices.Equal(got, want) {
				t.Errorf("from %q, the server lists %q, %v, want %q", start, got, err, want)
			}
		}
	})
}

func TestFaultsNameTheirRemedy(t *testing.T) {
	eachCloud(t, func(t *testing.T, c *cloud) {
		wantAll := func(text string, isDenied bool) {
			t.Helper()
			ctx, store := t.Context(), c.store()
			_, _, getErr := store.Get(ctx, "a")
			_, statErr := store.Stat(ctx, "a")
			_, versionsErr := store.Versions(ctx, "a")
			for _, err := range []error{getErr, statErr, versionsErr, listError(t, store, ""),
				store.Delete(ctx, "a"), put(t, store, "a", "x"), store.Create(ctx, "a", nil)} {
				wantFault(t, err, text, isDenied)
			}
		}

		c.address.Bucket = "absent"
		wantAll(c.pick("gcloud storage buckets create", "az storage container create"), false)

		c.handle(http.NotFound)
		wantAll("--bucket-endpoint", false)

		c.handle(c.refuse(403, c.pick("forbidden", "AuthorizationPermissionMismatch"), "not authorized"))
		wantAll(c.pick("roles/storage.objectUser", "Storage Blob Data Contributor"), true)

		c.handle(respond("<html><body>Sign in</body></html>"))
		wantFault(t, listError(t, c.store(), ""), "--bucket-endpoint", false)
		_, _, err := c.store().Get(t.Context(), "a")
		wantFault(t, err, "--bucket-endpoint", false)
		wantFault(t, put(t, c.store(), "a", "x"), "", false)
	})
}

func respond(body string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, body) }
}

func TestResponsesOfGoogleThatTheEmulatorLacks(t *testing.T) {
	t.Parallel()
	c := newCloud(t, bucket.Google)
	store := c.store()
	check(put(t, store, "a", "x"))

	c.script(c.emulator.ServeHTTP, c.refuse(400, "invalid", "no soft delete policy"))
	if n, err := store.Versions(t.Context(), "a"); n != 1 || err != nil {
		t.Errorf("Versions without soft delete = %d, %v, want 1", n, err)
	}
	c.script(c.emulator.ServeHTTP, c.refuse(400, "invalid", "Invalid argument"))
	if n, err := store.Versions(t.Context(), "a"); !errors.Is(err, errors.ErrUnsupported) {
		t.Errorf("Versions after another refusal = %d, %v, want an unknown count", n, err)
	}

	c.handle(func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, "No such object: b/a", http.StatusNotFound)
	})
	if _, _, err := store.Get(t.Context(), "a"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("Get: %v, want a missing object without a listing", err)
	}

	for reason, advice := range map[string]string{"accountDisabled": "billing", "vpcServiceControls": "perimeter"} {
		c.handle(c.refuse(403, reason, "refused"))
		wantFault(t, listError(t, store, ""), advice, true)
	}

	c.handle(respond(`{"kind": "storage#objects", "nextPageToken": "again"}`))
	wantFault(t, listError(t, store, ""), "repeats a page", false)
}

// azureListing returns a page with one blob, which has the given further elements and properties.
func azureListing(name, elements, properties string) string {
	return "<EnumerationResults><Blobs><Blob><Name>" + name + "</Name>" + elements + "<Properties>" + properties +
		"<Last-Modified>Mon, 02 Mar 2026 15:04:05 GMT</Last-Modified><Content-Length>1</Content-Length>" +
		"</Properties></Blob></Blobs><NextMarker/></EnumerationResults>"
}

func TestHierarchicalNamespaceIsRefused(t *testing.T) {
	t.Parallel()
	c := newCloud(t, bucket.Azure)
	c.script(respond("<EnumerationResults><Blobs/><NextMarker>next</NextMarker></EnumerationResults>"),
		respond(azureListing("prod/a", "", "<ResourceType>file</ResourceType>")))
	wantFault(t, listError(t, c.store(), ""), "hierarchical namespace", false)
}

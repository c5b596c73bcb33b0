//go:build clouds

package clouds

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/container"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/sas"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest/poll"
	"modmirror/mirror/store/bucket"
	"modmirror/mirror/store/bucket/azure"
	"modmirror/mirror/store/bucket/buckettest"
	"modmirror/mirror/store/bucket/gcs"
	"modmirror/mirror/store/bucket/rest"
)

const (
	account    = "acme"
	accountKey = "a2V5IG9mIHRoZSB0ZXN0J3Mgc3RvcmFnZSBhY2NvdW50"
)

// The tests share the emulators, and each has buckets of its own.
var (
	googleURL = sync.OnceValue(func() string {
		return startEmulator(os.Getenv("FAKE_GCS_SERVER"), "-scheme", "http", "-backend", "memory",
			"-log-level", "error", "-host", "127.0.0.1", "-port")
	})
	azureURL = sync.OnceValue(func() string {
		return startEmulator("node", os.Getenv("AZURITE"), "--disableTelemetry", "--inMemoryPersistence", "--silent",
			"--skipApiVersionCheck", "--blobKeepAliveTimeout", "600", "--blobHost", "127.0.0.1", "--blobPort")
	})
)

// startEmulator appends a port to the command, and runs it until the tests end.
func startEmulator(command ...string) string {
	if slices.Contains(command, "") {
		panic("FAKE_GCS_SERVER and AZURITE must name the emulators; run make clouds")
	}

	address := must(harness.FreeAddress())
	_, port, _ := net.SplitHostPort(address)
	cmd := exec.Command(command[0], append(command[1:], port)...)
	cmd.Env = []string{"AZURITE_ACCOUNTS=" + account + ":" + accountKey}
	cmd.Dir = os.TempDir()
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	go func() {
		runtime.LockOSThread() // the signal comes when this thread ends
		out, err := cmd.CombinedOutput()
		panic(fmt.Sprintf("%s has ended: %v\n%s", cmd, err, out))
	}()

	if !poll.WaitUntil(2*time.Minute, func() bool {
		_, err := harness.HTTPStatus(context.Background(), "http://"+address)
		return err == nil
	}) {
		panic(cmd.String() + " does not respond")
	}
	return "http://" + address
}

// A cloud is a new bucket in an emulator, behind a proxy that can respond in its place.
type cloud struct {
	t                *testing.T
	address          bucket.Address // with the prefix "prod"
	direct, endpoint string         // of the emulator and of the proxy
	keyFile          string         // empty for Google, whose emulator needs no credential
	emulator         http.Handler

	handler atomic.Pointer[http.HandlerFunc]
}

func newCloud(t *testing.T, service bucket.Service) *cloud {
	name := strings.ToLower(rand.Text())
	c := &cloud{t: t, address: bucket.Address{Service: service, Bucket: name, Prefix: "prod/"}}

	var server, path string
	if c.isAzure() {
		server, path = azureURL(), "/"+account
		c.address.Account, c.keyFile = account, newFile(t, accountKey+"\n")
		client := must(container.NewClientWithSharedKeyCredential(server+path+"/"+name, sharedKey(), nil))
		must(client.Create(t.Context(), nil))
	} else {
		server = googleURL()
		must(http.Post(server+"/storage/v1/b", "application/json", strings.NewReader(`{"name":"`+name+`"}`))).Body.Close()
	}

	proxy := httputil.NewSingleHostReverseProxy(must(url.Parse(server)))
	proxy.ErrorLog = log.New(io.Discard, "", 0)
	proxy.Transport = &http.Transport{DisableCompression: true}
	c.emulator = proxy
	c.handle(proxy.ServeHTTP)
	c.direct = server + path
	c.endpoint = serve(t, func(w http.ResponseWriter, r *http.Request) { (*c.handler.Load())(w, r) }) + path
	return c
}

func eachCloud(t *testing.T, test func(*testing.T, *cloud)) {
	t.Parallel()
	for _, service := range []bucket.Service{bucket.Google, bucket.Azure} {
		t.Run(string(service), func(t *testing.T) {
			t.Parallel()
			test(t, newCloud(t, service))
		})
	}
}

func serve(t *testing.T, h http.HandlerFunc) string {
	server := httptest.NewServer(h)
	t.Cleanup(server.Close)
	return server.URL
}

func newFile(t *testing.T, text string) string {
	file := filepath.Join(t.TempDir(), "file")
	rewrite(file, text)
	return file
}

func rewrite(file, text string) { check(os.WriteFile(file, []byte(text), 0o600)) }

func (c *cloud) isAzure() bool { return c.address.Service == bucket.Azure }

// pick returns the text for the cloud's service.
func (c *cloud) pick(forGoogle, forAzure string) string {
	if c.isAzure() {
		return forAzure
	}
	return forGoogle
}

func (c *cloud) handle(h http.HandlerFunc) { c.handler.Store(&h) }

// script has the handlers respond to the next requests, and the emulator to all later ones.
func (c *cloud) script(handlers ...http.HandlerFunc) {
	var n atomic.Int64
	c.handle(func(w http.ResponseWriter, r *http.Request) {
		if i := int(n.Add(1)) - 1; i < len(handlers) {
			handlers[i](w, r)
		} else {
			c.emulator.ServeHTTP(w, r)
		}
	})
}

// refuse returns a handler that sends an error in the service's format.
func (c *cloud) refuse(status int, code, message string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		if c.isAzure() {
			w.Header().Set("X-Ms-Error-Code", code)
			buckettest.WriteError(w, status, code, message)
			return
		}
		w.WriteHeader(status)
		fmt.Fprintf(w, `{"error": {"code": %d, "message": %q, "errors": [{"reason": %q}]}}`, status, message, code)
	}
}

// store returns a client with the usual credential.
func (c *cloud) store() *rest.Store { return c.open(rest.Config{SecretKeyFile: c.keyFile}) }

func (c *cloud) open(config rest.Config) *rest.Store {
	config.Endpoint = cmp.Or(config.Endpoint, c.endpoint)
	if c.isAzure() {
		return must(azure.Open(c.address, config))
	}
	return must(gcs.Open(c.address, config))
}

// flags returns the arguments, followed by the flags that lead to the bucket.
func (c *cloud) flags(args ...string) []string {
	args = append(args, "--bucket-endpoint", c.endpoint)
	if c.keyFile != "" {
		args = append(args, "--bucket-secret-key-file", c.keyFile)
	}
	return args
}

func sharedKey() *container.SharedKeyCredential {
	return must(container.NewSharedKeyCredential(account, accountKey))
}

func (c *cloud) newSAS(permissions string, lifetime time.Duration) string {
	values := sas.BlobSignatureValues{
		ContainerName: c.address.Bucket, Permissions: permissions, ExpiryTime: time.Now().Add(lifetime),
	}
	query := must(values.SignWithSharedKey(sharedKey()))
	return query.Encode()
}

func put(t *testing.T, store bucket.Store, name, data string) error {
	return store.Put(t.Context(), name, strings.NewReader(data), int64(len(data)))
}

// wantFault checks that err is an outage or a denial, and no missing object.
func wantFault(t *testing.T, err error, text string, isDenied bool) {
	t.Helper()
	isFault := errors.Is(err, artifact.ErrUnavailable) && !errors.Is(err, fs.ErrNotExist)
	if !isFault || errors.Is(err, fs.ErrPermission) != isDenied || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want a fault with %q that is a denial: %v", err, text, isDenied)
	}
}

func wantSuccess(t *testing.T, what string, err error) {
	t.Helper()
	if err != nil {
		t.Fatalf("%s: %v", what, err)
	}
}

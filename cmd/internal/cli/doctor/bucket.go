package doctor

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"time"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/client"
	"modmirror/mirror/base/expiry"
	"modmirror/mirror/store/bucket"
	"modmirror/mirror/store/bucket/rest"
)

const policyAdvice = "unless the error names another cause, compare the keys' permissions with the policy in " +
	"docs/storage.md#credentials-and-permissions"

// permissions has each service's names for the permissions that a node needs.
var permissions = map[bucket.Service]struct{ list, put, get, delete, versions string }{
	bucket.S3: {"s3:ListBucket", "s3:PutObject", "s3:GetObject", "s3:DeleteObject", "s3:ListBucketVersions"},
	bucket.Google: {"storage.objects.list", "storage.objects.create", "storage.objects.get",
		"storage.objects.delete", "storage.objects.list of versions"},
	bucket.Azure: {"blobs/read (list)", "blobs/write", "blobs/read", "blobs/delete", "blobs/read (list) of versions"},
}

// checkBucket reports which credential is used, and tests each permission on a temporary object.
func (c *checker) checkBucket(ctx context.Context) {
	if c.Bucket == nil {
		return
	}

	store, err := c.Bucket()
	if err != nil {
		c.add(Fail, "bucket", "give doctor the node's AWS_, GOOGLE_ or AZURE_ variables, and check the --bucket-* settings",
			"%v", err)
		return
	}

	requestCtx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	credential, err := store.Credential(requestCtx)
	if c.addIfProxyError(Fail, "bucket", err) {
		return
	}
	if err != nil {
		c.add(Fail, "bucket", "see the sources of credentials in docs/storage.md#credentials-and-permissions", "%v", err)
		return
	}

	c.ok("bucket", "%s is at %s; the credential is %s", store, store.Server(), credential)
	if warning := store.Warning(); warning != "" {
		c.add(Warn, "bucket", "set an https --bucket-endpoint, and --bucket-ca-file for a private CA", "%s", warning)
	}
	c.checkSAS(requestCtx, store.Expiry())

	probe := bucketProbe{checker: c, store: store, name: "doctor/" + rand.Text()}
	probe.run(ctx)
}

// checkSAS warns if a SAS expires soon. A running node with the same SAS decides what is soon,
// because only it has seen the renewals.
func (c *checker) checkSAS(ctx context.Context, end expiry.Date) {
	if c.Running != nil && !end.At.IsZero() {
		var st api.Status
		data, err := client.ServerOf(*c.Running).Get(ctx, "/status")
		isKnown := err == nil && json.Unmarshal(data, &st) == nil && st.Bucket != nil
		if isKnown && st.Bucket.Expiry.At.Equal(end.At) {
			end = st.Bucket.Expiry
		}
	}

	if warning := end.Warning("the SAS", time.Now()); warning != "" {
		c.add(Warn, "bucket", rest.RenewalAdvice, "%s", warning)
	}
}

// bucketProbe tests the operations that a node needs on a temporary object. The object's name
// also serves as its content.
type bucketProbe struct {
	*checker
	store *rest.Store
	name  string
}

func (p *bucketProbe) run(ctx context.Context) {
	service := p.store.Address.Service
	needs := permissions[service]
	if err := p.try(ctx, Fail, needs.list, p.list); err != nil && !errors.Is(err, fs.ErrPermission) {
		return // the other requests would fail in the same way
	}

	if p.try(ctx, Fail, needs.put, p.put) != nil {
		// There is no object to download, so test read access by looking up the missing object.
		_ = p.try(ctx, Fail, needs.get, p.checkAbsent)
		return
	}

	_ = p.try(ctx, Fail, needs.get, p.get)
	if service == bucket.Azure { // only the listing of a blob reveals a hierarchical namespace
		_ = p.try(ctx, Fail, "listing the new blob", p.list)
	}
	p.checkConditionalWrite(ctx)
	if p.try(ctx, Fail, needs.delete, p.delete) != nil {
		return
	}

	var oldVersions int
	_ = p.try(ctx, Warn, needs.versions, func(ctx context.Context) (err error) {
		oldVersions, err = p.store.Versions(ctx, p.name)
		return err
	})
	if oldVersions > 0 {
		text := "the bucket keeps versions of deleted objects, also of removed zips"
		if note := service.SoftDelete(); note != "" {
			text += "; " + note
		}
		p.add(Warn, "bucket", "see docs/storage.md#removed-zips-in-the-bucket", "%s", text)
	}
}

// try sends a request that requires the given permission, and records the outcome. A failure is
// recorded with the given severity, so callers may ignore the returned error.
func (p *bucketProbe) try(ctx context.Context, severity Status, permission string,
	request func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, p.Timeout)
	defer cancel()

	err := request(ctx)
	if err == nil {
		p.ok("bucket", "%s works", permission)
		return nil
	}
	if p.addIfProxyError(severity, "bucket", err) {
		return err
	}

	switch {
	case errors.Is(err, errors.ErrUnsupported):
		p.add(Warn, "bucket", "if the bucket has versioning, see docs/storage.md#removed-zips-in-the-bucket", "%v", err)
	case errors.Is(err, fs.ErrPermission):
		p.add(severity, "bucket", policyAdvice, "%s: %v", permission, err)
	default:
		p.add(severity, "bucket", "check the --bucket-* settings, the network and the server", "%s: %v", permission, err)
	}
	return err
}

func (p *bucketProbe) list(ctx context.Context) error {
	for _, err := range p.store.List(ctx, p.name, "") {
		return err
	}
	return nil
}

func (p *bucketProbe) put(ctx context.Context) error {
	return p.store.Put(ctx, p.name, bytes.NewReader([]byte(p.name)), int64(len(p.name)))
}

func (p *bucketProbe) get(ctx context.Context) error {
	body, _, err := p.store.Get(ctx, p.name)
	if err != nil {
		return err
	}
	defer body.Close()

	data, err := io.ReadAll(io.LimitReader(body, 1<<10))
	if err == nil && string(data) != p.name {
		return errors.New("the server returns different bytes than were uploaded")
	}

	// Also look up an object that does not exist. If s3:ListBucket is restricted to a prefix, this
	// is the only request that the server denies.
	if _, statErr := p.store.Stat(ctx, p.name+"-absent"); !errors.Is(statErr, fs.ErrNotExist) {
		return cmp.Or(err, statErr)
	}
	return err
}

// checkAbsent checks that the test object does not exist in the bucket.
func (p *bucketProbe) checkAbsent(ctx context.Context) error {
	_, err := p.store.Stat(ctx, p.name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return cmp.Or(err, errors.New("the server still has the object "+p.name))
}

func (p *bucketProbe) delete(ctx context.Context) error {
	if err := p.store.Delete(ctx, p.name); err != nil {
		return err
	}
	// Verify the deletion. Ignore a permission error, which would mean that s3:GetObject is
	// missing, not s3:DeleteObject.
	if err := p.checkAbsent(ctx); !errors.Is(err, fs.ErrPermission) {
		return err
	}
	return nil
}

// checkConditionalWrite checks that the server refuses to create the object a second time.
func (p *bucketProbe) checkConditionalWrite(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, p.Timeout)
	defer cancel()

	err := p.store.Create(ctx, p.name, []byte(p.name))
	if errors.Is(err, bucket.ErrExists) {
		p.ok("bucket", "the server honours conditional writes")
		return
	}
	if p.addIfProxyError(Fail, "bucket", err) {
		return
	}

	switch {
	case err != nil:
		p.add(Fail, "bucket", policyAdvice, "conditional write: %v", err)
	case p.Node.Bucket.OwnSumDB:
		p.add(Fail, "bucket", "use another server, because --own-sumdb-bucket needs them", "%v", bucket.ErrUnconditional)
	default:
		p.add(Warn, "bucket", "never give two clusters this prefix, and do not set --own-sumdb-bucket",
			"%v", bucket.ErrUnconditional)
	}
}

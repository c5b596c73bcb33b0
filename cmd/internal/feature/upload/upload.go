// Package upload lets clients publish private modules with PUT requests; request.go has their forms.
//
//	201  a quorum has the version, from this request or from an earlier one with the same files
//	400  the name or the zip is invalid, or the zip contains a secret
//	403  the client may not publish the path, the path has another source, or the version is removed
//	409  the version is published with other files
//	413  the zip is too large
//
// An upload is one more source in front of the gate; see [fetch.Fetcher.Upload]. Version lists,
// retractions, the policy, documentation and bundles treat it like a private version from git. A
// node without a leader responds with 503 for an upload that it lacks, and its lists may be
// outdated.
//
// An upload continues if its token expires, but is aborted if the token is revoked.
//
// A node streams uploads to its disk. It reserves the space that Content-Length announces, and
// refuses an upload that no longer fits. A zip of 500 MiB adds less than 64 MB of memory, unless it
// has tens of thousands of files.
package upload

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"time"

	"modmirror/mirror"
	"modmirror/mirror/artifact"
	"modmirror/mirror/auth"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/base/stall"
	"modmirror/mirror/fetch"
	"modmirror/mirror/guard"
	"modmirror/mirror/store/gate"
	"modmirror/replicate/peer"
)

// Config has the parts that uploads need. All are required.
type Config struct {
	Mirror  *mirror.Mirror
	Fetcher *fetch.Fetcher
	Access  *auth.Access
	Retry   retry.Loop
	// IsConfidential reports whether a request has come over https.
	IsConfidential func(*http.Request) bool
	// Confirm waits briefly until the other nodes have applied what this node has.
	Confirm func(context.Context)
}

// Handler returns the handler for PUT requests.
func Handler(c Config) http.Handler {
	return c.Mirror.Handle(mirror.Options{NoLogin: true, Upload: true}, func(w mirror.Exchange, r *http.Request) error {
		u := &uploader{Config: c, w: w, r: r, body: stall.NewRequestBody(w, r, startWait)}
		err := u.serve()
		if mirror.StatusOf(err) == http.StatusForbidden {
			return &guard.AccessError{Err: err} // it has its own advice
		}
		return err
	})
}

// ServeArtifactoryVersion answers the request with which "jf go-publish" chooses its protocol. This
// is the first version of Artifactory with the one that the mirror speaks.
func ServeArtifactoryVersion(w http.ResponseWriter, r *http.Request) error {
	return mirror.SendJSON(w, r, map[string]string{"version": "6.10.0"})
}

// startWait is how long a client may be silent in a go.mod, an info or the start of a zip.
const startWait = 30 * time.Second

// uploader handles one upload.
type uploader struct {
	Config
	w    mirror.Exchange
	r    *http.Request
	body *stall.RequestBody

	client *auth.Reader
	target uploadTarget
}

func (u *uploader) serve() (err error) {
	ctx, cancel := u.w.WhileLoggedIn()
	defer cancel()

	if err := u.Retry.Do(ctx, u.authenticate); err != nil {
		return err
	}
	if u.target, err = parseUploadTarget(u.r); err != nil {
		return err
	}
	if u.target.mv.Path != "" {
		if err := u.Retry.Do(ctx, u.allowed); err != nil {
			return err
		}
	}

	receive := u.compareFile
	if u.target.kind == artifact.Zip {
		receive = u.publishZip
	}
	result, err := receive(ctx)
	if err != nil {
		return err
	}
	return u.sendReceipt(ctx, result)
}

// authenticate checks that the client may publish some module, and watches its credential.
func (u *uploader) authenticate(context.Context) (err error) {
	if u.client, err = u.identify(); err != nil {
		return err
	}

	u.w.WatchLogin()
	return u.client.MayPublish("")
}

func (u *uploader) identify() (*auth.Reader, error) {
	if !u.IsConfidential(u.r) {
		return nil, artifact.Rejected("uploads need https; behind a load balancer, the operator must set --trusted-proxies")
	}
	return u.Access.Reader(u.r)
}

// allowed returns an error unless the client may publish the target now.
func (u *uploader) allowed(ctx context.Context) error {
	if err := artifact.CheckUploadName(u.target.mv); err != nil {
		return artifact.BadRequest("%v", err)
	}

	// A valid credential can lose its permission. The watch decides about an invalid one.
	if current, err := u.identify(); err == nil {
		u.client = current
	}
	if err := cmp.Or(u.w.CheckLogin(), u.client.MayPublish(u.target.mv.Path)); err != nil {
		return err
	}
	return u.Fetcher.CheckUploadable(ctx, u.target.mv)
}

func (u *uploader) publishZip(ctx context.Context) (result fetch.Uploaded, err error) {
	if u.r.ContentLength > artifact.MaxZip {
		return result, artifact.ErrUploadTooLarge
	}
	body, err := u.target.completeFromZip(u.body)
	if err != nil {
		return result, err
	}

	u.body.SetSilence(stall.UploadSilence)
	if err := u.Retry.Do(ctx, u.allowed); err != nil {
		return result, err
	}

	upload := gate.Upload{
		Module:  u.target.mv,
		Zip:     &uploadBody{body: body},
		Size:    u.r.ContentLength,
		SHA256:  statedDigest(u.r.Header),
		Secrets: artifact.Secrets{Credential: auth.Credential(u.r), IsValid: u.isValidToken},
		Provenance: artifact.Provenance{
			By:    u.client.Name,
			Time:  u.Access.Now().UTC().Truncate(time.Second),
			Build: cmp.Or(u.client.Build, u.target.build),
		},
	}
	if result, err = u.Fetcher.Upload(ctx, upload, u.allowed, u.Retry); err == nil {
		u.Confirm(ctx)
	}
	return result, err
}

// isValidToken reports whether a string from an uploaded file would let a reader log in.
func (u *uploader) isValidToken(ctx context.Context, _, token string) (bool, error) {
	if _, err := peer.ParseToken(token); err == nil {
		return true, nil
	}

	// An example in a file is no wrong guess, and must not count against the client's limit.
	reader, err := u.Access.Relayed(ctx, token)
	if errors.Is(err, artifact.ErrUnavailable) || errors.Is(err, artifact.ErrDamaged) {
		return false, err
	}
	isExpired := !reader.Expires.IsZero() && !u.Access.Now().Before(reader.Expires)
	return err == nil && !isExpired, context.Cause(ctx)
}

// compareFile handles the go.mod and the info that JFrog's clients send after the zip. The go.mod
// must be the published one. The info is discarded, because it has the client's local time as UTC.
func (u *uploader) compareFile(ctx context.Context) (result fetch.Uploaded, err error) {
	mv, k := u.target.mv, u.target.kind
	hash := sha256.New()
	if _, err := io.Copy(hash, http.MaxBytesReader(nil, u.body, k.Limit())); err != nil {
		return result, artifact.BadRequest("read the %s file: %v", k, err)
	}
	result = fetch.Uploaded{Digest: artifact.Digest(hash.Sum(nil)), Existed: true}

	err = u.Retry.Do(ctx, func(ctx context.Context) (err error) {
		result.Manifest, err = u.Fetcher.UploadedManifest(ctx, mv, artifact.Zip)
		return err
	})
	if artifact.IsAbsent(err) {
		return result, artifact.BadRequest("upload the zip of %s first; the mirror needs no other file", mv)
	}

	if sum := artifact.ModSumOf(result.Digest); err == nil && k == artifact.Mod && sum != result.ModSum {
		err = &artifact.UploadConflictError{Module: mv, Kind: k, Published: result.ModSum, Uploaded: sum}
	}
	return result, err
}

func (u *uploader) sendReceipt(ctx context.Context, result fetch.Uploaded) error {
	refusal, _ := u.Mirror.Guard().Refusal(ctx, result.Module) // the version is published in any case
	body, err := json.Marshal(artifact.Receipt{
		Module:   result.Module.Path,
		Version:  result.Module.Version,
		Sum:      result.ZipSum,
		GoModSum: result.ModSum,
		Existed:  result.Existed,
		Warning:  refusal,
	})
	if err != nil {
		return err
	}

	u.w.Header().Set(ChecksumHeader, result.Digest.String())
	u.w.Send(http.StatusCreated, "application/json", append(body, '\n'))
	return nil
}

// uploadBody limits the size of an uploaded zip.
type uploadBody struct {
	body io.Reader
	size int64
}

func (b *uploadBody) Read(p []byte) (int, error) {
	n, err := b.body.Read(p)
	b.size += int64(n)
	switch {
	case b.size > artifact.MaxZip:
		return 0, artifact.ErrUploadTooLarge
	case err != nil && !errors.Is(err, io.EOF):
		return n, artifact.BadRequest("the upload was interrupted: %v; try again", err)
	}
	return n, err
}

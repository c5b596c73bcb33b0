package gate

import (
	"bytes"
	"context"
	"errors"
	"io"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/report/trace"
	"modmirror/mirror/store"
)

// Upload is a version that a client publishes. Its go.mod comes from the zip, and the gate writes
// its info.
type Upload struct {
	Module     module.Version
	Zip        io.Reader
	Size       int64  // -1 if unknown
	SHA256     string // the digest of the zip according to the client, in hexadecimal; may be empty
	Provenance artifact.Provenance
	Secrets    artifact.Secrets

	// IsLost reports whether the cluster has lost a published zip. It is called only if the upload
	// has the same files.
	IsLost func(context.Context, artifact.Manifest) (bool, error)
}

// StagedUpload is an upload that has passed its checks. The caller must release it.
type StagedUpload struct {
	*Staged
	Ref artifact.Ref // of the uploaded zip
	Sum string       // its go.sum hash
	// Existed is true if the version was already published with the same content.
	Existed bool
	// Replaces is the lost zip that the caller must take out of the catalog before it publishes the
	// upload, or zero.
	Replaces artifact.Ref
}

// uploadSource is the source name of uploaded files in logs and events.
const uploadSource = "upload"

// StageUpload receives and checks an upload, and puts its blobs into the store. If the client is at
// fault, nothing is stored or reported. The error then matches artifact.ErrBadRequest, or is an
// [artifact.UploadConflictError].
func (g *Gate) StageUpload(ctx context.Context, u Upload) (*StagedUpload, error) {
	ctx, end := g.measure(ctx)
	defer end()

	s := &StagedUpload{Staged: &Staged{}}
	zip := g.uploadIntake(u, artifact.Zip, artifact.Manifest{})
	draft, err := g.createClaimed(max(u.Size, 0), artifact.MaxZip)
	if err != nil {
		return nil, err
	}
	defer draft.Discard()

	receiving := trace.Begin(ctx, trace.Client)
	err = zip.receive(ctx, draft, u.Zip, u.Size, uploadSource)
	receiving.End()

	var mod []byte
	if err == nil {
		s.Sum, mod, err = g.checkUpload(ctx, u, draft)
	}
	if artifact.IsBadData(err) {
		return nil, artifact.BadRequest("not a valid module zip: %s; fix that, or let modmirror publish make the zip",
			artifact.WithoutClass(err.Error(), artifact.ErrVerification))
	}
	if err != nil {
		return nil, err
	}
	s.Ref = draft.Ref()
	g.stepDone("check")

	current, err := g.config.Catalog.Manifest(ctx, u.Module)
	if artifact.IsAbsent(err) {
		current, err = artifact.NewManifest(u.Module, artifact.NewOwnRecord(u.Module, s.Sum, artifact.ModSum(mod)))
	}
	if err != nil {
		return nil, err
	}
	if err := s.Compare(current); err != nil {
		return nil, err
	}
	s.Existed = current.IsHeld()

	if s.Existed && current.Zip != s.Ref {
		isLost, err := u.IsLost(ctx, current)
		if err != nil {
			return nil, err
		}
		if isLost {
			s.Replaces, current.Zip = current.Zip, artifact.Ref{}
		}
	}

	if err := g.stageMissing(ctx, s.Staged, u, current, mod, draft); err != nil {
		s.Release()
		return nil, err
	}
	g.stepDone("store")
	return s, nil
}

// Compare returns an [artifact.UploadConflictError] if the manifest has other content than s.
func (s *StagedUpload) Compare(man artifact.Manifest) error {
	if man.ZipSum == s.Sum {
		return nil
	}
	return &artifact.UploadConflictError{Module: man.Module, Kind: artifact.Zip, Published: man.ZipSum, Uploaded: s.Sum}
}

func (g *Gate) uploadIntake(u Upload, k artifact.Kind, current artifact.Manifest) *intake {
	return &intake{
		gate:     g,
		kind:     k,
		man:      withoutArtifacts(current),
		source:   uploadSource,
		upload:   &u.Provenance,
		quiet:    true,
		noSpread: true,
		staged:   true,
	}
}

// checkUpload returns the go.sum hash and the go.mod of an uploaded zip.
func (g *Gate) checkUpload(ctx context.Context, u Upload, d *store.Draft) (sum string, mod []byte, err error) {
	defer trace.Begin(ctx, trace.Verify).End()

	if got := d.Ref().Digest.String(); u.SHA256 != "" && !strings.EqualFold(u.SHA256, got) {
		return "", nil, artifact.BadRequest("the body has the SHA-256 %s, but the header says %.64q; upload it again",
			got, u.SHA256)
	}

	d.Flush()
	sums, err := g.sumZip(ctx, d, u.Module)
	if err != nil {
		return "", nil, err
	}

	// An older release may have accepted files that are refused now. Builds depend on that version,
	// so its lost zip may return. A token is no obstacle, because the operator can revoke it.
	mod, err = g.checkUploadedFiles(ctx, d, u, g.checkNewFiles)
	if errors.Is(err, artifact.ErrBadRequest) && g.restoresLostZip(ctx, u, sums.H1) {
		mod, err = g.checkUploadedFiles(ctx, d, u, artifact.CheckSecrets)
	}
	return sums.H1, mod, err
}

// restoresLostZip reports whether the version has this go.sum hash, but no zip any more.
func (g *Gate) restoresLostZip(ctx context.Context, u Upload, sum string) bool {
	man, err := g.config.Catalog.Manifest(ctx, u.Module)
	if err != nil || man.ZipSum != sum {
		return false
	}
	if man.Zip.IsZero() {
		return true
	}

	isLost, err := u.IsLost(ctx, man)
	return err == nil && isLost
}

// stageMissing stages the artifacts that the current manifest lacks. It also stores the published
// blobs again, which repairs lost copies.
func (g *Gate) stageMissing(ctx context.Context, s *Staged, u Upload, current artifact.Manifest, mod []byte,
	draft *store.Draft) error {
	info := artifact.RevInfo{Version: u.Module.Version, Time: u.Provenance.Time}
	if at, err := module.PseudoVersionTime(info.Version); err == nil {
		info.Time = at
	}

	contents := map[artifact.Kind][]byte{artifact.Info: info.JSON(), artifact.Mod: mod}
	for _, k := range []artifact.Kind{artifact.Info, artifact.Mod} {
		if current.IsHeld() || !current.Ref(k).IsZero() {
			continue
		}
		in := g.uploadIntake(u, k, current)
		s.parts = append(s.parts, in)
		if err := in.accept(ctx, bytes.NewReader(contents[k]), unknownSize, uploadSource); err != nil {
			return err
		}
	}

	if artifact.Mod.IsBlob(current.Mod.Size) && artifact.ModSum(mod) == current.ModSum {
		err := g.Admit(ctx, current, artifact.Mod, current.Mod, Delivery{Body: bytes.NewReader(mod), Source: uploadSource})
		if err != nil {
			return err
		}
	}

	zip := g.uploadIntake(u, artifact.Zip, current)
	zip.ref = draft.Ref()
	switch {
	case current.Zip.IsZero():
		s.parts = append(s.parts, zip)
	case current.Zip == zip.ref:
		zip.staged = false
		defer zip.unreserve()
	default: // the same files, packed differently
		return nil
	}

	if err := zip.reserve(zip.ref.Digest); err != nil {
		return err
	}
	return zip.storeBlob(draft)
}

// PublishUpload copies the blobs to a quorum, and commits the version. It may be called again after
// a failure. The error matches artifact.ErrConflict if other content was committed first.
func (g *Gate) PublishUpload(ctx context.Context, s *StagedUpload) error {
	s.Err, s.publication = nil, nil
	g.PublishStaged(ctx, []*Staged{s.Staged})
	return s.Err
}

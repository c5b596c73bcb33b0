package cluster

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"strconv"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk/fault"
	"modmirror/replicate/peer"
)

// This file serves /v1/blob/<sha256> to other nodes. GET downloads a blob, and PUT uploads a blob
// that the sender is about to publish.

// blobRef parses the digest and size from a request for a path that [BlobPath] returned.
func blobRef(r *http.Request) (ref artifact.Ref, err error) {
	ref.Digest, err = artifact.ParseDigest(r.PathValue("digest"))
	if err == nil {
		ref.Size, err = strconv.ParseInt(r.URL.Query().Get("size"), 10, 64)
	}
	if err != nil || ref.Size < 0 || ref.Size > artifact.MaxZip {
		return ref, fmt.Errorf("malformed blob path %q: %v: %w", r.URL.RequestURI(), err, artifact.ErrMalformed)
	}
	return ref, nil
}

// sendBlob serves one blob to a peer or to a backup.
func (s *server) sendBlob(w http.ResponseWriter, r *http.Request) {
	ref, err := blobRef(r)
	if err != nil {
		SendError(w, err)
		return
	}
	// Each sender reports how many times it has started. That count is at least 1 for a node, and 0
	// for a command-line tool such as backup.
	if peer.From(r).Starts == 0 {
		s.onBackupRead()
		defer s.onBackupRead()
	}

	var f io.ReadSeekCloser
	f, err = s.mirror.OpenBlob(r.Context(), ref)
	if errors.Is(err, fs.ErrNotExist) && s.puller.FromBucket != nil && r.URL.Query().Has("bucket") {
		f, err = s.puller.FromBucket(r.Context(), ref)
	}
	if err != nil {
		if s.puller.arrivals.get(ref.Digest) != nil {
			w.Header().Set(arrivingHeader, "1")
		}
		SendError(w, err)
		return
	}
	defer f.Close()

	w.Header().Set("Content-Type", "application/octet-stream")
	http.ServeContent(w, r, "", time.Time{}, f)
}

// receiveBlob stores a blob that a peer is about to publish.
func (s *server) receiveBlob(r *http.Request) (ack, error) {
	ref, err := blobRef(r)
	if err != nil {
		return ack{}, err
	}
	// HTTP/1.1 carries one blob per connection at a time, so the connection limit also caps
	// concurrent uploads. HTTP/2 would bypass that.
	if r.ProtoMajor != 1 {
		return ack{}, fmt.Errorf("blobs are sent over HTTP/1.1 between nodes, not %s: %w", r.Proto, artifact.ErrMalformed)
	}
	// Refuse before reading the body, so that the sender tries another node at once.
	if err := s.puller.writable(); err != nil {
		return ack{}, err
	}

	body := bufio.NewReaderSize(r.Body, 64<<10)
	man, k, err := readUploadHeader(body)
	if err != nil {
		return ack{}, err
	}
	if err := s.puller.raft.awaitApplied(r.Context(), r.Header.Get(appliedHeader)); err != nil {
		return ack{}, err
	}
	if err := s.admit(r, man, k, ref, body); err != nil {
		return ack{}, err
	}
	fault.Point(fault.AckDurable)

	ctx, cancel := context.WithTimeout(r.Context(), applyTimeout)
	defer cancel()
	replica := s.puller.raft.Replica
	// The ack identifies this boot by the number of times that the node has started. The leader
	// rejects the ack until that count has been registered in the catalog, so wait for the
	// registration.
	if err := replica.Registration.Await(ctx); err != nil {
		return ack{}, err
	}
	self := replica.Registration.Self()
	return ack{Node: self.ID, Starts: self.Starts}, nil
}

// admit verifies and stores a blob that a peer is uploading. It registers the transfer, so that
// concurrent pulls of the same blob wait for it.
func (s *server) admit(r *http.Request, man artifact.Manifest, k artifact.Kind, ref artifact.Ref,
	body io.Reader) error {
	puller, from := s.puller, peer.From(r)
	if a, registered := puller.arrivals.begin(r.Context(), ref.Digest, nil); registered {
		defer a.end()
	}
	crossZone := from.Zone != puller.raft.Members.Zone
	if crossZone {
		body = puller.WAN.Body(body, nil)
	}

	wasMissing := puller.store.Durable(ref) != nil
	err := s.mirror.Admit(r.Context(), man, k, ref, body, "node "+from.Name)
	if err == nil && wasMissing && crossZone {
		puller.spread.Add(1)
	}
	return err
}

// BlobPath returns the URL path of a blob on the internal port.
func BlobPath(ref artifact.Ref) string {
	return fmt.Sprintf("/v1/blob/%s?size=%d", ref.Digest, ref.Size)
}

// BlobPathOrBucket is like BlobPath, but tells the node to fall back to its bucket if the blob is
// not on its disk. Backups use it.
func BlobPathOrBucket(ref artifact.Ref) string { return BlobPath(ref) + "&bucket=1" }

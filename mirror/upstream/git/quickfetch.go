package git

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/egress"
)

// This file is a fast path for fetching a single commit. "git fetch" would start four processes,
// open a connection and send three requests. If the refs were just listed, we already know the
// hash, and one request on a keep-alive connection is enough (git-scm.com/docs/protocol-v2#_fetch).
//
// In the request, "want" is the commit to fetch and each "have" is a commit already in the clone.
// Both directions use length-prefixed lines (pkt-lines):
//
//	POST /app/git-upload-pack   command=fetch … want HASH, have HASH, shallow HASH, deepen 1, done
//	200                         shallow-info … packfile, and the pack in lines that begin with byte 1
//
// The pack is verified and stored by "git index-pack". On any failure, the caller falls back to
// "git fetch".

// A pkt-line begins with its total length in four hexadecimal digits. Lengths below 4 are markers.
const (
	pktHeaderLen = 4
	flushPkt     = "0000" // ends a message
	delimiterPkt = "0001" // separates the sections of a message
)

// maxHaves limits how many local commits are reported to the server, which leaves their objects out
// of the pack.
const maxHaves = 200

// quickFetch tries to fetch a commit with one request, and reports whether it succeeded. If shallow
// is true, it omits the history. The caller must hold r.fetching and r.cloneLock.
func (r *repo) quickFetch(ctx context.Context, commit string, shallow bool) bool {
	possible := r.clones.config.QuickFetch && r.source.public == nil && strings.HasPrefix(r.scheme, "http")

	// The refs must be recent. Otherwise the ref may have moved away from the commit.
	r.mu.Lock()
	recent := time.Since(r.listedAt) < artifact.SourceLag && r.listedAt.After(r.pushedAt)
	supported := !r.noQuickFetch
	r.mu.Unlock()
	if !possible || !recent || !supported {
		return false
	}

	shallowFile := filepath.Join(r.dir, "shallow")
	shallowCommits, _ := os.ReadFile(shallowFile) // a clone with full history has no such file
	haves := r.haves(ctx, strings.Fields(string(shallowCommits)), shallow)
	if len(haves) == 0 {
		return false
	}

	err := r.contactHost(ctx, commitLane, func(c call) error {
		silence := &silenceLimit{timeout: r.stallTimeout()}
		ctx, stop := r.watch(ctx, r.clones.config.MaxClone, silence)
		defer stop()

		body, err := r.requestPack(ctx, c, fetchRequest(commit, haves, shallow))
		if err != nil {
			return err
		}
		defer body.Close()

		pack := &packReader{lines: bufio.NewReaderSize(heardReader{body, silence}, 64<<10)}
		if err := pack.skipToPack(); err != nil {
			return err
		}

		// Mark the commit as shallow before storing it. Otherwise a crash could leave a commit
		// whose parents appear to be missing.
		if shallow {
			if err := replaceFile(shallowFile, fmt.Appendln(shallowCommits, commit)); err != nil {
				return err
			}
		}
		if _, err := r.run(ctx, call{input: pack}, "index-pack", "--stdin", "--fix-thin"); err != nil {
			return err
		}

		// Create a ref for the commit. This also verifies that the commit was received.
		_, err = r.run(ctx, call{}, "update-ref", "refs/modmirror/"+commit, commit+"^{commit}")
		return err
	})
	if err != nil {
		if shallow {
			// Undo the change to the list of shallow commits. If that fails, the extra entry is
			// harmless.
			_ = replaceFile(shallowFile, shallowCommits)
		}
		removeLeftovers(r.dir)

		r.clones.config.Log.Debug("a commit was not fetched with one request", "repository", r.name, "err", err)
		r.mu.Lock()
		r.noQuickFetch = errors.Is(err, errNoPack)
		r.mu.Unlock()
	}
	return err == nil
}

// haves returns the local commits to list in the "have" lines of a shallow or full fetch, so that
// the server can omit their objects. shallowCommits lists the commits whose parents are not in the
// clone.
func (r *repo) haves(ctx context.Context, shallowCommits []string, shallow bool) (commits []string) {
	r.mu.Lock()
	history := r.historyOf
	for _, commit := range shallowCommits {
		_, inClone := r.times[commit] // times are cached only for commits that are in the clone
		if inClone && shallow && len(commits) < maxHaves {
			commits = append(commits, commit)
		}
	}
	r.mu.Unlock()
	if shallow || len(shallowCommits) > 0 || history == nil {
		return commits
	}

	for _, name := range slices.Sorted(maps.Keys(history.commits)) { // the order is HEAD, branches, tags
		if len(commits) == maxHaves || strings.HasPrefix(name, "refs/tags/") {
			break
		}
		commits = append(commits, history.commits[name])
	}

	// Keep only commits that are really in the clone. A force push may have replaced one between
	// listing the refs and fetching the history.
	out, _ := r.run(ctx, call{stdin: strings.Join(commits, "\n") + "\n"}, "cat-file", "--batch-check=%(objectname)")
	return slices.DeleteFunc(commits, func(commit string) bool { return !bytes.Contains(out, []byte(commit+"\n")) })
}

// fetchRequest builds the request body. If shallow is true, it requests a depth of 1 and declares
// the local commits as shallow.
func fetchRequest(want string, haves []string, shallow bool) []byte {
	var b []byte
	add := func(lines ...string) {
		for _, line := range lines {
			b = fmt.Appendf(b, "%04x%s\n", pktHeaderLen+len(line)+len("\n"), line)
		}
	}

	add("command=fetch")
	if len(want) == sha256HexLen {
		add("object-format=sha256")
	}

	b = append(b, delimiterPkt...)
	add("thin-pack", "ofs-delta", "no-progress", "want "+want)
	for _, have := range haves {
		add("have " + have)
		if shallow {
			add("shallow " + have)
		}
	}
	if shallow {
		add("deepen 1")
	}

	add("done")
	return append(b, flushPkt...)
}

// errNoPack means that the git server did not answer a fetch request with a packfile, presumably
// because it does not support the request that [repo.quickFetch] sends.
var errNoPack = errors.New("the response has no pack")

// requestPack sends the fetch request without following redirects. The caller must close the
// returned body.
func (r *repo) requestPack(ctx context.Context, c call, body []byte) (io.ReadCloser, error) {
	url := strings.TrimSuffix(c.url, "/") + "/git-upload-pack"
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	req.Header = http.Header{
		"User-Agent":   {"git/modmirror"},
		"Git-Protocol": {"version=2"},
		"Content-Type": {"application/x-git-upload-pack-request"},
		"Accept":       {"application/x-git-upload-pack-result"},
	}
	if header := c.login.ForGit(); header != "" {
		req.Header.Set("Authorization", header)
	}

	client := &http.Client{Transport: egress.Checked(r.clones.config.Transport), CheckRedirect: noRedirects}
	resp, err := client.Do(req)
	if err != nil {
		return nil, err
	}

	if resp.StatusCode != http.StatusOK {
		resp.Body.Close()
		if isOutage(resp.StatusCode) || resp.StatusCode == http.StatusUnauthorized {
			return nil, fmt.Errorf("status %d", resp.StatusCode)
		}
		return nil, fmt.Errorf("status %d: %w", resp.StatusCode, errNoPack)
	}
	return resp.Body, nil
}

// packReader extracts the packfile from the pkt-lines of the server's response.
type packReader struct {
	lines *bufio.Reader
	rest  []byte // the unread part of the last line
}

// next returns the payload of the next pkt-line, which is valid until the following call. It
// returns io.EOF at the flush packet ("0000") that ends the response.
func (p *packReader) next() ([]byte, error) {
	head, err := p.lines.Peek(pktHeaderLen)
	if err != nil {
		return nil, io.ErrUnexpectedEOF
	}

	n, err := strconv.ParseUint(string(head), 16, 16)
	if err != nil {
		return nil, errNoPack
	}
	if n == 0 {
		// Read to the end of the body, so that the connection can be used again.
		_, _ = p.lines.Peek(pktHeaderLen + 1)
		return nil, io.EOF
	}

	// Lengths 1 to 3 denote separator packets, which consist of only the 4-byte header.
	line, err := p.lines.Peek(max(int(n), pktHeaderLen))
	if err != nil {
		return nil, io.ErrUnexpectedEOF
	}
	_, err = p.lines.Discard(len(line))
	return line[pktHeaderLen:], err
}

// skipToPack discards the lines before the packfile. They list the shallow commits, which we
// already know when the depth is 1.
func (p *packReader) skipToPack() error {
	for range 4 * maxHaves {
		line, err := p.next()
		if err != nil {
			break
		}
		if string(bytes.TrimSpace(line)) == "packfile" {
			return nil
		}
	}
	return errNoPack
}

func (p *packReader) Read(b []byte) (int, error) {
	// The first byte of each line indicates whether it contains pack data, a progress message or an
	// error.
	const data, progress = 1, 2
	for len(p.rest) == 0 {
		line, err := p.next()
		switch {
		case err != nil:
			return 0, err
		case len(line) > 0 && line[0] == data:
			p.rest = line[1:]
		case len(line) > 0 && line[0] != progress:
			return 0, errors.New("the server reports an error in the pack")
		}
	}

	n := copy(b, p.rest)
	p.rest = p.rest[n:]
	return n, nil
}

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
)

// For one commit, git fetch starts four processes, opens a connection and sends three requests. If
// the tags were just read, the hash is known, and one request on a kept connection is enough
// (git-scm.com/docs/protocol-v2#_fetch). Each line has its length in front:
//
//	POST /app/git-upload-pack   command=fetch … want HASH, have HASH, shallow HASH, deepen 1, done
//	200                         shallow-info … packfile, and the pack in lines that begin with byte 1
//
// git index-pack checks and stores the pack. After any failure, git fetch does the work.

// maxHaves limits the commits that a request lists as present. The server omits their files.
const maxHaves = 200

// quickFetch tries to fetch a commit with one request, and reports whether it succeeded. If alone
// is set, it fetches the commit without its history. The caller holds r.fetching and the clone.
func (r *repo) quickFetch(ctx context.Context, commit string, alone bool) bool {
	possible := r.clones.config.QuickFetch && r.source.public == nil && strings.HasPrefix(r.scheme, "http")

	// The refs must be recent. Otherwise the ref may have moved away from the commit.
	r.mu.Lock()
	recent := time.Since(r.listedAt) < artifact.SourceLag && r.listedAt.After(r.pushed)
	supported := !r.noQuick
	r.mu.Unlock()
	if !possible || !recent || !supported {
		return false
	}

	shallowFile := filepath.Join(r.dir, "shallow")
	shallow, _ := os.ReadFile(shallowFile) // a clone with full history has no such file
	haves := r.haves(ctx, strings.Fields(string(shallow)), alone)
	if len(haves) == 0 {
		return false
	}

	err := r.contactHost(ctx, commitLane, func(c call) error {
		silence := r.allowedSilence()
		ctx, stop := r.watch(ctx, watchLimits{r.clones.config.MaxClone, silence, silence})
		defer stop()

		body, err := r.requestPack(ctx, c, fetchRequest(commit, haves, alone))
		if err != nil {
			return err
		}
		defer body.Close()

		pack := &packReader{lines: bufio.NewReaderSize(body, 64<<10)}
		if err := pack.skipToPack(); err != nil {
			return err
		}

		if alone { // written first, so a crash leaves no commit whose parents seem lost
			if err := replaceFile(shallowFile, fmt.Appendln(shallow, commit)); err != nil {
				return err
			}
		}
		if _, err := r.run(ctx, call{input: pack}, "index-pack", "--stdin", "--fix-thin"); err != nil {
			return err
		}

		// This fails if the commit has not arrived.
		_, err = r.run(ctx, call{}, "update-ref", "refs/modmirror/"+commit, commit+"^{commit}")
		return err
	})
	if err != nil {
		if alone {
			_ = replaceFile(shallowFile, shallow) // an extra line is harmless
		}
		clean(r.dir)

		r.clones.config.Log.Debug("a commit was not fetched with one request", "repository", r.name, "err", err)
		r.mu.Lock()
		r.noQuick = errors.Is(err, errNoPack)
		r.mu.Unlock()
	}
	return err == nil
}

// haves returns commits of the clone to list in a request. cut are the commits whose parents the
// clone lacks.
func (r *repo) haves(ctx context.Context, cut []string, alone bool) (commits []string) {
	r.mu.Lock()
	whole := r.historyOf
	for _, commit := range cut {
		if _, ok := r.times[commit]; ok && alone && len(commits) < maxHaves {
			commits = append(commits, commit)
		}
	}
	r.mu.Unlock()
	if alone || len(cut) > 0 || whole == nil {
		return commits
	}

	for _, name := range slices.Sorted(maps.Keys(whole.commits)) { // the order is HEAD, branches, tags
		if len(commits) == maxHaves || strings.HasPrefix(name, "refs/tags/") {
			break
		}
		commits = append(commits, whole.commits[name])
	}

	// A forced push can have replaced one of them before the history was fetched.
	out, _ := r.run(ctx, call{stdin: strings.Join(commits, "\n") + "\n"}, "cat-file", "--batch-check=%(objectname)")
	return slices.DeleteFunc(commits, func(commit string) bool { return !bytes.Contains(out, []byte(commit+"\n")) })
}

// fetchRequest returns the body of the request. If alone is set, it asks for no history, and tells
// the server that the clone lacks the parents of haves.
func fetchRequest(want string, haves []string, alone bool) []byte {
	var b []byte
	add := func(lines ...string) {
		for _, line := range lines {
			b = fmt.Appendf(b, "%04x%s\n", len(line)+5, line)
		}
	}

	add("command=fetch")
	if len(want) == 64 {
		add("object-format=sha256")
	}

	b = append(b, "0001"...)
	add("thin-pack", "ofs-delta", "no-progress", "want "+want)
	for _, have := range haves {
		add("have " + have)
		if alone {
			add("shallow " + have)
		}
	}
	if alone {
		add("deepen 1")
	}

	add("done")
	return append(b, "0000"...)
}

// errNoPack means that the server does not understand the request.
var errNoPack = errors.New("the answer has no pack")

// requestPack sends the request, and follows no redirect. The caller closes the answer.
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

	client := &http.Client{Transport: r.clones.config.Transport,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
	resp, err := client.Do(req)
	if err != nil {
		return nil, err
	}

	if resp.StatusCode != http.StatusOK {
		resp.Body.Close()
		if isOutage(resp.StatusCode) {
			return nil, fmt.Errorf("status %d", resp.StatusCode)
		}
		return nil, fmt.Errorf("status %d: %w", resp.StatusCode, errNoPack)
	}
	return resp.Body, nil
}

// packReader reads the pack from the lines of the server's answer.
type packReader struct {
	lines *bufio.Reader
	rest  []byte // the unread part of the last line
}

// next returns the next line, which is valid until the next call. At the closing 0000, it returns
// io.EOF.
func (p *packReader) next() ([]byte, error) {
	head, err := p.lines.Peek(4)
	if err != nil {
		return nil, io.ErrUnexpectedEOF
	}

	n, err := strconv.ParseUint(string(head), 16, 16)
	if err != nil {
		return nil, errNoPack
	}
	if n == 0 {
		_, _ = p.lines.Peek(5) // read to the end of the body, so that the connection can be used again
		return nil, io.EOF
	}

	line, err := p.lines.Peek(max(int(n), 4)) // the lengths 1 to 3 are separators
	if err != nil {
		return nil, io.ErrUnexpectedEOF
	}
	_, err = p.lines.Discard(len(line))
	return line[4:], err
}

// skipToPack reads the lines before the pack. With a depth of 1 they say nothing new.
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

package cli

import (
	"bufio"
	"log"
)

// prefixWriter prefixes each line of one node's output. It is not safe for concurrent use.
type prefixWriter struct {
	lines       *log.Logger // shared by all nodes, so that their lines are not mixed
	prefix      string
	partialLine []byte
}

// maxLine is the number of bytes above which a prefixWriter stops waiting for a newline.
const maxLine = 64 << 10

func (p *prefixWriter) Write(b []byte) (int, error) {
	p.partialLine = append(p.partialLine, b...)
	for {
		n, line, err := bufio.ScanLines(p.partialLine, len(p.partialLine) > maxLine)
		if err != nil || n == 0 {
			return len(b), err
		}
		p.lines.Println(p.prefix + string(line))
		p.partialLine = p.partialLine[n:]
	}
}

func (p *prefixWriter) flush() {
	if len(p.partialLine) > 0 {
		p.lines.Println(p.prefix + string(p.partialLine))
		p.partialLine = nil
	}
}

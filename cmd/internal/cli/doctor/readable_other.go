//go:build !unix

package doctor

func (c *checker) readable() {}

func (c *checker) mayWrite(string) bool { return true }

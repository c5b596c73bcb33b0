//go:build !unix

package doctor

func (c *checker) addUnreadableFiles() {}

func (c *checker) mayWrite(string) bool { return true }

package erasure

// The code works on bytes as the elements of a field with 256 of them.
const fieldPolynomial = 0x11d

// parityRows returns the coefficients of the parity strips of C Sheepdog: byte b of
// parity strip j is the sum over all data strips i of row j's coefficient i times byte b
// of strip i.
//
// The bytes at one place of the data strips are the values of a polynomial at the first
// points of the field. Those of the parity strips are its values at the next points.
func parityRows(data, parity int) [][]byte {
	rows := make([][]byte, parity)
	for j := range rows {
		rows[j] = make([]byte, data)
		for i := range rows[j] {
			over, under := byte(1), byte(1)
			for k := range data {
				if k != i {
					over = multiply(over, point(data+j)^point(k))
					under = multiply(under, point(i)^point(k))
				}
			}
			rows[j][i] = multiply(over, inverse(under))
		}
	}
	return rows
}

// point returns the nth point: 0, and then the powers of 2.
func point(n int) byte {
	if n == 0 {
		return 0
	}
	x := byte(1)
	for range n - 1 {
		x = multiply(x, 2)
	}
	return x
}

func multiply(a, b byte) byte {
	sum, x := 0, int(a)
	for ; b != 0; b >>= 1 {
		if b&1 != 0 {
			sum ^= x
		}
		if x <<= 1; x > 0xff {
			x ^= fieldPolynomial
		}
	}
	return byte(sum)
}

// inverse returns 1/a: the 254th power of it.
func inverse(a byte) byte {
	x := byte(1)
	for range 254 {
		x = multiply(x, a)
	}
	return x
}

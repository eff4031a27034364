package org.apache.kafka.common.utils;

import java.io.ByteArrayInputStream;
import java.nio.ByteBuffer;

/** Aiven's plugin needs a class of this name, which Kafka 4.4.0 has moved. */
public final class ByteBufferInputStream extends ByteArrayInputStream {
    public ByteBufferInputStream(ByteBuffer source) {
        super(new byte[source.remaining()]);
        // The plugin asks for the size of the source afterwards, so its position must not move.
        source.duplicate().get(buf);
    }
}

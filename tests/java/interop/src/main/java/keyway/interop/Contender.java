package keyway.interop;

import io.confluent.parallelconsumer.ParallelConsumerOptions;
import io.confluent.parallelconsumer.ParallelConsumerOptions.CommitMode;
import io.confluent.parallelconsumer.ParallelConsumerOptions.ProcessingOrder;
import io.confluent.parallelconsumer.ParallelStreamProcessor;
import java.io.IOException;
import java.lang.management.ManagementFactory;
import java.lang.management.ThreadMXBean;
import java.time.Duration;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.atomic.LongAdder;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerConfig;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Java's Parallel Consumer as a contender of keyway-bench, in the order of each key.
 *
 * <p>Takes the arguments, the input and the output that {@code bench/src/contender/mod.rs} describes. With --output it answers
 * each record with an output of the same key and value, in transactions, and measures when its input has a line.
 */
public final class Contender {
    /** The clocks of a moment. */
    private record Clocks(long nanos, long cpuNanos, long records) {
        static Clocks read() {
            var system = (com.sun.management.OperatingSystemMXBean) ManagementFactory.getOperatingSystemMXBean();
            return new Clocks(System.nanoTime(), system.getProcessCpuTime(), handled.sum());
        }
    }

    private static final ThreadMXBean THREADS = ManagementFactory.getThreadMXBean();

    /** The warm-up compares the rates of windows of this length. */
    private static final Duration WINDOW = Duration.ofSeconds(2);

    private static final int MIN_WARM_UP_WINDOWS = 5;

    private static final LongAdder started = new LongAdder();
    private static final LongAdder handled = new LongAdder();
    private static final AtomicReference<Clocks> first = new AtomicReference<>();
    private static final CountDownLatch arrived = new CountDownLatch(1);

    /** With outputs, the number of records that warm the JVM up before the clocks start. */
    private static volatile long warmUp;

    public static void main(String[] arguments) throws Exception {
        // The first argument is the contender's name.
        Map<String, String> options = PeerConsumer.options(Arrays.copyOfRange(arguments, 1, arguments.length));
        options.put("--bootstrap", options.get("--brokers"));
        warmUp = Long.parseLong(options.get("--records")) / 4;
        watchInput();
        var settings = ParallelConsumerOptions.<byte[], byte[]>builder()
                .consumer(PeerConsumer.consumer(options))
                .ordering(ProcessingOrder.KEY)
                .maxConcurrency(Integer.parseInt(options.getOrDefault("--at-once", "16")));
        int buffer = Integer.parseInt(options.getOrDefault("--capacity", "0"));
        if (buffer > 0) {
            settings.messageBufferSize(buffer);
        }
        String output = options.get("--output");
        if (output != null) {
            // With these settings it is fastest.
            settings.producer(producer(options))
                    .commitMode(CommitMode.PERIODIC_TRANSACTIONAL_PRODUCER)
                    .commitInterval(Duration.ofMillis(100))
                    .allowEagerProcessingDuringTransactionCommit(true);
        }
        var processor = ParallelStreamProcessor.createEosStreamProcessor(settings.build());
        processor.subscribe(List.of(options.get("--topic").split(",")));
        Double calls = null;
        if (output == null) {
            String[] work = options.get("--work").split(":");
            long nanos = work.length > 1 ? Long.parseLong(work[1]) * 1_000 : 0;
            processor.poll(context -> handle(work[0], nanos));
            long records = Long.parseLong(options.get("--records"));
            awaitSteadyRate(records / 4 * 3);
            first.set(Clocks.read());
            calls = sampleCalls(records, Duration.ofSeconds(Long.parseLong(options.getOrDefault("--seconds", "5"))));
        } else {
            processor.pollAndProduce(context -> {
                handle("nothing", 0);
                return new ProducerRecord<>(output, context.key(), context.value());
            });
            arrived.await();
        }
        Clocks last = Clocks.read();
        Clocks begun = first.get();
        System.out.println("{\"records\":" + (last.records - begun.records) + ",\"nanos\":" + (last.nanos - begun.nanos)
                + ",\"cpu_nanos\":" + (last.cpuNanos - begun.cpuNanos) + ",\"calls\":" + calls + "}");
        new CountDownLatch(1).await();
    }

    private static void handle(String work, long nanos) {
        started.increment();
        switch (work) {
            case "nothing" -> {}
            case "spin" -> {
                long end = THREADS.getCurrentThreadCpuTime() + nanos;
                while (THREADS.getCurrentThreadCpuTime() < end) {}
            }
            case "wait" -> {
                try {
                    Thread.sleep(nanos / 1_000_000);
                } catch (InterruptedException interrupted) {
                    Thread.currentThread().interrupt();
                }
            }
            default -> throw new IllegalArgumentException(work);
        }
        if (first.get() == null && handled.sum() >= warmUp) {
            first.compareAndSet(null, Clocks.read());
        }
        handled.increment();
    }

    /** Waits until a window's rate is at most 2 % above the best before it, or this many records are handled. */
    private static void awaitSteadyRate(long maxRecords) throws InterruptedException {
        long best = 0;
        for (int windows = 1; ; windows++) {
            long before = handled.sum();
            sampleCalls(maxRecords, WINDOW);
            long count = handled.sum() - before;
            boolean isSteady = windows >= MIN_WARM_UP_WINDOWS && count > 0 && count <= best * 1.02;
            if (isSteady || handled.sum() >= maxRecords) {
                return;
            }
            best = Math.max(best, count);
        }
    }

    /** Waits for this time or number of records, and returns the mean number of calls in flight meanwhile. */
    private static double sampleCalls(long records, Duration time) throws InterruptedException {
        long end = System.nanoTime() + time.toNanos();
        long calls = 0;
        long samples = 0;
        do {
            Thread.sleep(10);
            long done = handled.sum();
            calls += started.sum() - done;
            samples++;
        } while (handled.sum() < records && System.nanoTime() < end);
        return (double) calls / samples;
    }

    /** Ends the process where the input ends, so that none outlives whoever started it. */
    private static void watchInput() {
        var watcher = new Thread(() -> {
            try {
                while (System.in.read() >= 0) {
                    arrived.countDown();
                }
            } catch (IOException closed) {
                // As good as the end.
            }
            Runtime.getRuntime().halt(0);
        });
        watcher.setDaemon(true);
        watcher.start();
    }

    private static KafkaProducer<byte[], byte[]> producer(Map<String, String> options) {
        var config = new HashMap<String, Object>();
        config.put(ProducerConfig.BOOTSTRAP_SERVERS_CONFIG, options.get("--brokers"));
        config.put(ProducerConfig.TRANSACTIONAL_ID_CONFIG, options.get("--group"));
        config.put(ProducerConfig.LINGER_MS_CONFIG, 0);
        return new KafkaProducer<>(config, new ByteArraySerializer(), new ByteArraySerializer());
    }
}

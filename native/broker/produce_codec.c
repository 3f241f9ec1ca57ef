#include "broker/produce_codec.h"

enum {
    API_KEY = 0,
    FIRST_VERSION = 3, /* the first with record batches */
    LOG_START_SINCE = 5,
    RECORD_ERRORS_SINCE = 8,
    FLEXIBLE_SINCE = 9,
    LAST_VERSION = 13,
    ELEMENTS_MAX = 4 * PRODUCE_PARTITIONS_MAX,
};

bool read_produce_request(Span frame, ProduceRequest *request) {
    WireReader reader = {frame.data, frame.data + frame.size, ELEMENTS_MAX};
    request->header = read_request_header(&reader);
    int version = request->header.version;
    if (request->header.api_key != API_KEY || version < FIRST_VERSION || version > LAST_VERSION) return false;
    reader.is_flexible = version >= FLEXIBLE_SINCE;
    skip_tags(&reader);

    request->body_position = reader.at - frame.data;
    request->transactional_id = read_string(&reader);
    request->acks = read_int16(&reader);
    request->timeout_ms = read_int32(&reader);
    request->partition_count = 0;
    for (int64_t topics = read_count(&reader); topics > 0; topics--) {
        Span topic = read_topic(&reader, version >= PRODUCE_TOPIC_IDS_SINCE);
        int64_t count = read_count(&reader);
        if (count > PRODUCE_PARTITIONS_MAX - request->partition_count) return false;
        for (; count > 0; count--) {
            ProducePartition *partition = &request->partitions[request->partition_count++];
            partition->topic = topic;
            partition->is_appended = false;
            partition->index = read_int32(&reader);
            partition->records = read_records(&reader);
            skip_tags(&reader);
        }
        skip_tags(&reader);
    }
    return !reader.has_failed;
}

/* The first partition after `first` that is of another topic. */
static int end_of_topic(const ProduceRequest *request, int first) {
    int end = first + 1;
    while (end < request->partition_count &&
           spans_equal(request->partitions[end].topic, request->partitions[first].topic))
        end++;
    return end;
}

static void write_result(WireWriter *writer, const ProducePartition *partition, int version) {
    write_int32(writer, partition->index);
    write_int16(writer, 0); /* error code */
    write_int64(writer, partition->appended.base_offset);
    write_int64(writer, partition->appended.append_time_ms);
    if (version >= LOG_START_SINCE) write_int64(writer, partition->log_start_offset);
    if (version >= RECORD_ERRORS_SINCE) {
        write_length(writer, 0);                /* record errors */
        write_string(writer, (Span){NULL, -1}); /* error message */
    }
    write_no_tags(writer);
}

void write_produce_response(WireWriter *writer, ProduceRequest *request, int64_t throttle_ms) {
    Py_ssize_t start = writer->output.size;
    writer->is_flexible = request->header.version >= FLEXIBLE_SINCE;
    write_int32(writer, 0); /* size */
    write_int32(writer, request->header.correlation_id);
    write_no_tags(writer);

    int topics = 0;
    for (int i = 0; i < request->partition_count; i = end_of_topic(request, i)) topics++;
    write_length(writer, topics);
    for (int i = 0; i < request->partition_count;) {
        int end = end_of_topic(request, i);
        if (request->header.version >= PRODUCE_TOPIC_IDS_SINCE)
            write_span(writer, request->partitions[i].topic);
        else
            write_string(writer, request->partitions[i].topic);
        write_length(writer, end - i);
        for (; i < end; i++) {
            request->partitions[i].result_position = writer->output.size - start;
            write_result(writer, &request->partitions[i], request->header.version);
        }
        write_no_tags(writer);
    }
    write_int32(writer, throttle_ms);
    write_no_tags(writer);
    if (!writer->has_failed)
        put32(writer->output.data + start, (uint32_t)(writer->output.size - start - FRAME_SIZE_BYTES));
}

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.google.protobuf.ByteString;
import com.google.protobuf.DescriptorProtos.FileDescriptorProto;
import com.google.protobuf.Descriptors.Descriptor;
import com.google.protobuf.Descriptors.FieldDescriptor;
import com.google.protobuf.Descriptors.FileDescriptor;
import com.google.protobuf.DynamicMessage;
import com.google.protobuf.util.JsonFormat;
import java.io.BufferedReader;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.Map;
import java.util.Random;
import org.apache.avro.Schema;
import org.apache.avro.SchemaCompatibility;
import org.apache.avro.generic.GenericDatumReader;
import org.apache.avro.io.DecoderFactory;
import org.apache.avro.io.Encoder;
import org.apache.avro.io.EncoderFactory;

/** Apache Avro and protobuf-java as judges. Each line of the input is a request in JSON, and gets a line of JSON. */
public class SchemaJudge {
    static final int RECORDS = 60;

    public static void main(String[] arguments) throws Exception {
        var json = new ObjectMapper();
        var lines = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line; (line = lines.readLine()) != null; ) {
            JsonNode request = json.readTree(line);
            System.out.write(json.writeValueAsBytes(request.has("reader") ? avro(request) : protobuf(request)));
            System.out.println();
        }
    }

    /** The reader's canonical text, the checker's verdict, and why the reader fails at a random record, if it does. */
    static Map<String, Object> avro(JsonNode request) {
        Schema reader = new Schema.Parser().setValidateDefaults(false).parse(request.get("reader").asText());
        Schema writer = new Schema.Parser().setValidateDefaults(false).parse(request.get("writer").asText());
        var verdict = SchemaCompatibility.checkReaderWriterCompatibility(reader, writer).getType();
        String failure = "";
        try {
            var random = new Random(1);
            var datumReader = new GenericDatumReader<>(writer, reader);
            for (int count = 0; count < RECORDS; count++) {
                var data = new ByteArrayOutputStream();
                write(EncoderFactory.get().directBinaryEncoder(data, null), writer, random, 0);
                datumReader.read(null, DecoderFactory.get().binaryDecoder(data.toByteArray(), null));
            }
        } catch (IOException | RuntimeException | StackOverflowError error) {
            failure = error.toString();
        }
        return Map.of("text", reader.toString(), "verdict", verdict.name(), "failure", failure);
    }

    static void write(Encoder out, Schema type, Random random, int depth) throws IOException {
        switch (type.getType()) {
            case RECORD -> {
                for (var field : type.getFields()) write(out, field.schema(), random, depth + 1);
            }
            case UNION -> {
                // Only a later branch can be recursive.
                int branch = depth > 8 ? 0 : random.nextInt(type.getTypes().size());
                out.writeIndex(branch);
                write(out, type.getTypes().get(branch), random, depth);
            }
            case ARRAY, MAP -> {
                boolean isMap = type.getType() == Schema.Type.MAP;
                out.writeLong(1);
                if (isMap) out.writeString("key");
                write(out, isMap ? type.getValueType() : type.getElementType(), random, depth + 1);
                out.writeLong(0);
            }
            case ENUM -> out.writeEnum(random.nextInt(type.getEnumSymbols().size()));
            case FIXED -> out.writeFixed(new byte[type.getFixedSize()]);
            case STRING, BYTES -> out.writeString("text" + random.nextInt());
            case INT -> out.writeInt(random.nextInt());
            case LONG -> out.writeLong(random.nextLong());
            case FLOAT -> out.writeFloat(random.nextFloat());
            case DOUBLE -> out.writeDouble(random.nextDouble());
            case BOOLEAN -> out.writeBoolean(random.nextBoolean());
            case NULL -> out.writeNull();
        }
    }

    /** A message of a file as bytes and as JSON: the given data, or else a random one. */
    static Map<String, Object> protobuf(JsonNode request) throws Exception {
        var file = FileDescriptor.buildFrom(
                FileDescriptorProto.parseFrom(request.get("file").binaryValue()), new FileDescriptor[0]);
        List<Descriptor> types = file.getMessageTypes();
        Descriptor type = null;
        for (JsonNode index : request.get("path")) {
            type = types.get(index.asInt());
            types = type.getNestedTypes();
        }
        DynamicMessage message = request.has("data")
                ? DynamicMessage.parseFrom(type, request.get("data").binaryValue())
                : draw(type, new Random(request.get("seed").asLong()), 0);
        String shown = JsonFormat.printer().preservingProtoFieldNames().print(message);
        return Map.of("name", type.getFullName(), "data", message.toByteArray(), "json", shown);
    }

    static DynamicMessage draw(Descriptor type, Random random, int depth) {
        var message = DynamicMessage.newBuilder(type);
        for (FieldDescriptor field : type.getFields()) {
            if (!type.getOptions().getMapEntry() && (depth > 2 || random.nextInt(4) == 0)) continue;
            Object value = switch (field.getJavaType()) {
                case INT -> random.nextInt();
                case LONG -> random.nextLong();
                case FLOAT -> random.nextInt(99) / 4f;
                case DOUBLE -> random.nextDouble();
                case BOOLEAN -> random.nextBoolean();
                case STRING -> "\u0436" + random.nextInt();
                case BYTE_STRING -> ByteString.copyFrom(new byte[] {(byte) random.nextInt(), 0});
                case ENUM -> field.getEnumType().getValues().get(random.nextInt(2));
                case MESSAGE -> draw(field.getMessageType(), random, depth + 1);
            };
            if (field.isRepeated()) message.addRepeatedField(field, value);
            else message.setField(field, value);
        }
        return message.build();
    }
}

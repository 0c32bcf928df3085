export type Address = UdpAddress | TcpAddress | UnixAddress;
export interface UdpAddress {
    kind: "udp";
    host: string;
    port: number;
}
export interface TcpAddress {
    kind: "tcp" | "tls";
    host: string;
    port: number;
}
export interface UnixAddress {
    kind: "unix";
    path: string;
}
/**
 * Parses a list, or a text in which commas separate the addresses.
 *
 * @throws {TypeError} if an address is invalid, or the list is empty or too long.
 */
export declare function parseAddresses(list: string | readonly string[]): Address[];
/** Whether the node requires padded requests: on UDP beyond loopback. */
export declare function needsPadding(address: Address): boolean;

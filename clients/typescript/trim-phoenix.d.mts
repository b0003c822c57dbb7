export function trimPhoenix(): { name: string; load(path: string): string | null };
